// The objects of a folder, a page at a time: so a folder of any size takes the same time and memory.

import { bucketHeading, crumbs, entryCount, hasOnlyValueRights, loadBucket, may, summary } from './bucket.js';
import { s3Url, sh } from './commands.js';
import { askToDelete } from './deletion.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes, counted, moment } from './format.js';
import { save, share } from './object-actions.js';
import { recallPlace, rememberPlace, to } from './routes.js';
import { call, decoded, downloadArchive, list, request } from './s3.js';
import { COPY, MOVE, askToTransfer } from './transfer.js';
import { droppedFiles, enqueue, isUploading, uploadEvents } from './uploads.js';
import { actions, badge, button, card, command, empty, field, menuButton, note, pager, problem, table, toast, toastError } from './widgets.js';

const PAGE_KEYS = 100;
const TYPING_MS = 200;

/** One folder's listing, and what is chosen in it. */
class Listing {
  element = h('div.stack.tight', { onclick: () => this.remember() });
  /** Where each page began that led to the one that is shown. */
  trail = [null];
  chosen = new Set();

  constructor(bucket, { prefix, versions, start, trail, left }) {
    Object.assign(this, { bucket, prefix, versions, start, trail, left });
    this.download = button('Download', () => this.save([...this.chosen]), { disabled: true });
    this.copy = button('Copy to…', () => this.transfer(COPY, [...this.chosen]), { disabled: true });
    this.move = button('Move to…', () => this.transfer(MOVE, [...this.chosen]), { disabled: true });
    this.remove = button('Delete', () => this.delete([...this.chosen]), { disabled: true });
  }

  remember() {
    const { bucket, prefix, versions, start, trail, left } = this;
    if (!left.aborted) rememberPlace('objects', { bucket: bucket.name, prefix, versions, find: start }, trail);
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
      this.remember();
      fill(this.element, this.rows.length ? this.table() : this.nothing(), pager(trail, page.next, (...place) => this.load(...place)), command(this.line()));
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
    const { values, objects, holds } = this.bucket;
    const hint = may(this.bucket, 'write') && note('Drop files or folders here to upload them.');
    if (this.prefix) return empty('This folder is empty.', hint);
    if (holds?.objects === objects?.objects && !values?.objects) return empty('This bucket is empty.', hint);
    return empty('This bucket has no objects.', values && note('It has ', h('a', { href: to('values', { bucket: this.bucket.name }) }, entryCount(values)), '.'), hint);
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
      { title: box('Select all on this page', this.rows), kind: 'choice', cell: (row) => box(`Select ${row.key}`, [row]) },
      { title: 'Name', kind: 'long', cell: (row) => this.link(row) },
      { title: 'Size', kind: 'number', cell: (row) => row.size != null && bytes(row.size) },
      { title: 'Storage class', kind: 'wide-only', cell: (row) => row.class },
      { title: 'Last modified', kind: 'number wide-only', cell: (row) => row.modified && moment(row.modified) },
      { kind: 'row-menu', cell: (row) => this.menu(row) },
    ], this.rows);
  }

  menu(row) {
    const items = () => [
      !row.isMarker && [row.isFolder ? 'Download as ZIP' : 'Download', () => this.save([row])],
      !row.isMarker && !row.isFolder && ['Share', () => share({ bucket: this.bucket.name, ...row })],
      !row.isMarker && !(this.versions && row.isFolder) && ['Copy to…', () => this.transfer(COPY, [row])],
      !this.versions && may(this.bucket, 'write') && ['Move or rename…', () => this.transfer(MOVE, [row])],
      may(this.bucket, 'write') && [!row.isMarker ? 'Delete' : row.isLatest ? 'Undelete' : 'Remove', () => this.delete([row])],
    ];
    return items().some(Boolean) && menuButton(`Actions for ${row.key}`, items);
  }

  showChosen() {
    const { size } = this.chosen;
    this.element.querySelectorAll('tbody input').forEach((box, at) => { box.checked = this.chosen.has(this.rows[at]); });
    const all = this.element.querySelector('thead input');
    if (all) Object.assign(all, { checked: size === this.rows.length, indeterminate: size > 0 && size < this.rows.length });
    const files = [...this.chosen].filter((row) => !row.isMarker).length;
    Object.assign(this.download, { disabled: !files, textContent: files ? `Download ${files}` : 'Download' });
    this.copy.disabled = this.move.disabled = !size;
    Object.assign(this.remove, { disabled: !size, textContent: size ? `Delete ${size}` : 'Delete' });
  }

  /** Downloads one object as it is, and anything else as a ZIP archive. */
  async save(rows) {
    const [bucket, files] = [this.bucket.name, rows.filter((row) => !row.isMarker)];
    if (files.length === 1 && !files[0].isFolder) return save({ bucket, ...files[0] });
    toast('Preparing the ZIP archive', 'info');
    return downloadArchive(bucket, this.prefix, files)
      .then((objects) => toast(`Downloading ${counted(objects, 'object')} as a ZIP archive`), toastError);
  }

  async transfer(mode, rows) {
    await askToTransfer(mode, this.bucket, this.prefix, rows).catch(toastError);
    if (!this.left.aborted) this.onchange();
  }

  async delete(rows) {
    await askToDelete(this.bucket, rows, { versions: this.versions });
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
  const onchange = () => { location.hash = to('objects', { bucket: bucket.name, prefix, versions: !versions && 'yes', find: listing.start }); };
  return h('div.toolbar', null, h('input', { type: 'search', 'aria-label': 'Find objects by prefix', placeholder: 'Find objects by prefix', value: listing.start, oninput }),
    bucket.versioning && field({ label: 'Show versions', type: 'checkbox', value: versions, onchange }),
    actions(button('Refresh', () => listing.onchange()), listing.download, !versions && [listing.copy, may(bucket, 'write') && listing.move],
      may(bucket, 'write') && listing.remove));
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
  const onchange = ({ target }) => {
    take([...target.files].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
    target.value = '';
  };
  const [files, folder] = ['multiple', 'webkitdirectory'].map((kind) => h('input', { type: 'file', [kind]: true, hidden: true, onchange }));
  const on = (kind, listener) => addEventListener(kind, listener, { signal: page.signal });
  on('dragover', ({ dataTransfer }) => page.root.classList.toggle('dropping', dataTransfer.types.includes('Files')));
  on('dragleave', () => page.root.classList.remove('dropping'));
  on('drop', ({ dataTransfer }) => {
    page.root.classList.remove('dropping');
    droppedFiles(dataTransfer).then(take, (error) => toast(`Cannot read the dropped files: ${error.message}`, 'bad'));
  });
  return [button('Create folder', () => createFolder(bucket.name, prefix)), button('Upload folder', () => folder.click()),
    button('Upload', () => files.click(), { class: 'primary' }), files, folder];
}

export async function show(page) {
  const { prefix = '', versions, find = '' } = page.parameters;
  const bucket = await loadBucket(page.parameters.bucket);
  const [listing, open] = [new Listing(bucket, { prefix, versions, start: find, trail: recallPlace(page, 'object'), left: page.signal }), h('div')];
  const head = bucketHeading(bucket, 'objects', may(bucket, 'write') && acceptFiles(page, bucket, prefix));
  if (!may(bucket, 'read')) {
    const why = bucket.rights.length ? empty('You have permission to upload to this bucket, but not to list or read its objects.')
      : hasOnlyValueRights(bucket) ? empty('You have no permissions on the objects of this bucket.', note('You can use its ', h('a', { href: to('values', { bucket: bucket.name }) }, 'key-value entries'), '.'))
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
