// The objects of a folder, a page at a time: so a folder of any size takes the same time and memory.

import { bucketHeading, crumbs, loadBucket, may, summary } from './bucket.js';
import { s3Url, sh } from './commands.js';
import { askToDelete } from './deletion.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes, count, moment } from './format.js';
import { to } from './routes.js';
import { call, decoded, list, request } from './s3.js';
import { droppedFiles, enqueue, isUploading, uploadEvents } from './uploads.js';
import { actions, badge, button, card, command, empty, field, note, problem, table, toast } from './widgets.js';

const PAGE_KEYS = 100;
const TYPING_MS = 200;

/** One folder's listing, and what is chosen in it. */
class Listing {
  element = h('div.stack.tight');
  /** Where each page began that led to the one that is shown. */
  trail = [null];
  chosen = new Set();
  start = '';

  constructor(bucket, { prefix, versions }) {
    Object.assign(this, { bucket, prefix, versions });
    this.remove = button('Delete', () => this.deleteChosen(), { disabled: true });
  }

  async load(trail = this.trail, focused = null) {
    this.asking?.abort();
    const { signal } = (this.asking = new AbortController());
    const { bucket, prefix, versions, start } = this;
    try {
      const page = await list({ bucket: bucket.name, prefix: prefix + start, delimiter: '/', versions, from: trail.at(-1), most: PAGE_KEYS, signal });
      // The empty object that stands for this folder is no entry of it.
      const objects = page.objects.filter((it) => versions || it.key !== prefix || it.size > 0);
      Object.assign(this, { trail, next: page.next, rows: [...page.folders.map((key) => ({ key, isFolder: true })), ...objects] });
      this.chosen.clear();
      fill(this.element, this.rows.length ? this.table() : this.nothing(), this.pager(), command(this.line()));
      this.showChosen();
      if (focused) (this.element.querySelector(`.${focused}:enabled`) ?? this.element.querySelector('.scroll'))?.focus();
    } catch (error) {
      if (!signal.aborted) fill(this.element, problem(error), actions(button('Try again', () => this.load(trail))));
    }
  }

  line() {
    const { bucket: { name }, prefix, start } = this;
    return this.versions ? sh`aws s3api list-object-versions --bucket ${name} --delimiter / --prefix ${prefix + start}` : sh`aws s3 ls ${s3Url(name, prefix + start)}`;
  }

  nothing() {
    if (this.next || this.trail.length > 1) return empty('No objects on this page.');
    if (this.start) return empty('No objects match this prefix.');
    return empty(this.prefix ? 'This folder is empty.' : 'This bucket is empty.', may(this.bucket, 'write') && note('Drop files or folders here to upload them.'));
  }

  link(row) {
    const { bucket: { name: bucket }, prefix, versions } = this;
    const href = row.isFolder ? to('objects', { bucket, prefix: row.key, versions }) : to('object', { bucket, key: row.key, version: !row.isMarker && row.version });
    return [h('a', { href, class: row.isFolder ? 'folder' : 'file' }, row.key.slice(prefix.length) || '(this folder)'),
      row.version && [' ', row.isMarker ? badge('delete marker', 'warn') : !row.isLatest && badge('noncurrent version')]];
  }

  table() {
    const box = (label, rows) => h('input', { type: 'checkbox', 'aria-label': label, onchange: ({ target }) => {
      rows.forEach((row) => (target.checked ? this.chosen.add(row) : this.chosen.delete(row)));
      this.showChosen();
    } });
    return table('Objects', [
      may(this.bucket, 'write') && { title: box('Select all on this page', this.rows), kind: 'choice', cell: (row) => box(`Select ${row.key}`, [row]) },
      { title: 'Name', kind: 'long', cell: (row) => this.link(row) },
      { title: 'Size', kind: 'number', cell: (row) => row.size != null && bytes(row.size) },
      { title: 'Storage class', kind: 'wide-only', cell: (row) => row.class },
      { title: 'Last modified', kind: 'number wide-only', cell: (row) => row.modified && moment(row.modified) },
    ].filter(Boolean), this.rows);
  }

  pager() {
    const { trail, next } = this;
    return (next || trail.length > 1) && h('div.pager', null,
      button('Previous', () => this.load(trail.slice(0, -1), 'previous'), { class: 'previous', disabled: trail.length === 1 }),
      h('span.note', null, `Page ${count(trail.length)}`),
      button('Next', () => this.load([...trail, next], 'next'), { class: 'next', disabled: !next }));
  }

  showChosen() {
    const { size } = this.chosen;
    this.element.querySelectorAll('tbody input').forEach((box, at) => { box.checked = this.chosen.has(this.rows[at]); });
    const all = this.element.querySelector('thead input');
    if (all) Object.assign(all, { checked: size === this.rows.length, indeterminate: size > 0 && size < this.rows.length });
    Object.assign(this.remove, { disabled: !size, textContent: size ? `Delete ${size}` : 'Delete' });
  }

  async deleteChosen() {
    await askToDelete(this.bucket, [...this.chosen], { versions: this.versions });
    // Also after one that was stopped: it may have deleted some.
    this.onchange();
  }
}

function toolbar(listing) {
  const { bucket, prefix, versions } = listing;
  let timer;
  const oninput = ({ target }) => {
    clearTimeout(timer);
    listing.start = target.value;
    timer = setTimeout(() => listing.load([null]), TYPING_MS);
  };
  const onchange = () => { location.hash = to('objects', { bucket: bucket.name, prefix, versions: !versions && 'yes' }); };
  return h('div.toolbar', null, h('input', { type: 'search', 'aria-label': 'Find objects by prefix', placeholder: 'Find objects by prefix', oninput }),
    bucket.versioning && field({ label: 'Show versions', type: 'checkbox', value: versions, onchange }), may(bucket, 'write') && listing.remove);
}

async function createFolder(bucket, prefix) {
  const key = ({ name }) => `${prefix}${name.replace(/\/+$/, '')}/`;
  const made = await ask({
    title: 'Create folder', text: 'A folder is stored as an empty object whose key ends with a slash.', action: 'Create',
    fields: [{ label: 'Name', name: 'name', required: true }],
    line: (values) => sh`aws s3api put-object --bucket ${bucket} --key ${key(values)}`,
    run: (values) => request('PUT', { bucket, key: key(values) }).then(() => key(values)),
  });
  if (made) location.hash = to('objects', { bucket, prefix: made.result });
}

/** Uploads in parts that were begun in this folder, and that this tab does not work on. */
async function unfinished(bucket, prefix, changed) {
  const query = { uploads: '', prefix, delimiter: '/', 'max-uploads': 20, 'encoding-type': 'url' };
  const { Uploads: all = [] } = await call('GET', { bucket: bucket.name, query }).catch(() => ({}));
  const uploads = all.map((it) => ({ ...it, key: decoded(it.Key) })).filter((it) => !isUploading(bucket.name, it.key));
  const abort = async ({ key, UploadId: uploadId }) => (await ask({
    title: 'Abort multipart upload', text: `The uploaded parts of ${key} will be deleted. If a client is still uploading this object, its upload will fail.`, action: 'Abort', isDangerous: true,
    line: () => sh`aws s3api abort-multipart-upload --bucket ${bucket.name} --key ${key} --upload-id ${uploadId}`,
    run: () => request('DELETE', { bucket: bucket.name, key, query: { uploadId } }),
  })) && changed();
  return uploads.length > 0 && card('Incomplete multipart uploads', {}, note('To resume an upload that was started in this browser, upload the same file to this folder again.'), table('Incomplete multipart uploads', [
    { title: 'Name', kind: 'long', cell: (it) => it.key.slice(prefix.length) },
    { title: 'Started', kind: 'number', cell: (it) => moment(it.Initiated) },
    { kind: 'offers', cell: (it) => may(bucket, 'write') && button('Abort', () => abort(it), { class: 'quiet' }) },
  ], uploads));
}

/** Takes files that are dropped on the page or chosen, and returns the buttons for it. */
function acceptFiles(page, bucket, prefix) {
  const take = (files) => enqueue(files.map(({ path, file }) => ({ bucket, key: prefix + path, file })));
  const chooser = h('input', { type: 'file', multiple: true, hidden: true, onchange: () => {
    take([...chooser.files].map((file) => ({ path: file.name, file })));
    chooser.value = '';
  } });
  const on = (kind, listener) => addEventListener(kind, listener, { signal: page.signal });
  on('dragover', ({ dataTransfer }) => page.root.classList.toggle('dropping', dataTransfer.types.includes('Files')));
  on('dragleave', () => page.root.classList.remove('dropping'));
  on('drop', ({ dataTransfer }) => {
    page.root.classList.remove('dropping');
    droppedFiles(dataTransfer).then(take, (error) => toast(`Cannot read the dropped files: ${error.message}`, 'bad'));
  });
  return [button('Create folder', () => createFolder(bucket.name, prefix)), button('Upload', () => chooser.click(), { class: 'primary' }), chooser];
}

export async function show(page) {
  const { prefix = '', versions } = page.parameters;
  const bucket = await loadBucket(page.parameters.bucket);
  const [listing, open] = [new Listing(bucket, { prefix, versions }), h('div')];
  const head = bucketHeading(bucket, 'objects', may(bucket, 'write') && acceptFiles(page, bucket, prefix));
  if (!may(bucket, 'read')) {
    const why = bucket.rights.length ? empty('You have permission to upload to this bucket, but not to list or read its objects.')
      : empty('No access key has permissions on this bucket.', note('The console needs an access key to browse objects. To continue, ', h('a', { href: to('credentials') }, 'grant an access key permissions on this bucket'), '.'));
    fill(page.root, head, card(null, {}, why));
    return;
  }
  const showUnfinished = async () => fill(open, await unfinished(bucket, prefix, showUnfinished));
  listing.onchange = () => {
    listing.load();
    showUnfinished();
    loadBucket(bucket.name).then((now) => page.root.querySelector('.summary').replaceWith(summary(now)), () => {});
  };
  // What somebody is choosing from does not change under their hands.
  uploadEvents.addEventListener('stored', () => listing.chosen.size || listing.onchange(), { signal: page.signal });
  fill(page.root, head, card(null, {}, crumbs(bucket.name, prefix, { versions }), toolbar(listing), listing.element), open);
  showUnfinished();
  await listing.load();
}
