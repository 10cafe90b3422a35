// Copying and moving of objects and folders. The cluster copies the data, which never passes through the browser.
//
// Invariants:
// - An existing object is overwritten only after the user has agreed.
// - A move deletes a source only after its copy has succeeded, and only if the source has not changed since it was read.
// - No destination is also a source, so the order of the copies does not matter.
//
// In a bucket with the consistency level strong, the write and the delete are conditional. Other levels have no
// conditional writes, so the console checks immediately before each request instead.

import { own, session } from './api.js';
import { may } from './bucket.js';
import { s3Url, sh } from './commands.js';
import { ask, open } from './dialog.js';
import { fill, h, update } from './dom.js';
import { bytes, count, counted, moment } from './format.js';
import { call, inParallel, list, request } from './s3.js';
import { actions, bar, button, note, sentence, table, toast } from './widgets.js';

/**
 * @typedef {{ name: string, level: string, rights: string[], used_as: ?string, versioning: ?string, is_public: boolean, access: string }} Bucket
 * @typedef {{ key: string, version?: string, size?: number, isFolder?: boolean }} Row An object or a folder of a listing.
 * @typedef {{ key: string, version?: string, size: number, destination: string }} Item One object to copy.
 * @typedef {{ bucket: string, key: string, query?: object }} Location
 * @typedef {{ headers: Headers, tags: { Key: string, Value: string }[] }} Snapshot The state of a source, without its data.
 * @typedef {{ action: string, running: string, done: string, command: string, deletesSource: boolean }} Mode
 * @typedef {{ bucket: string, folder: string, name?: string }} Form
 * @typedef {{ mode: Mode, source: Bucket, target: Bucket, items: Item[], keepsKmsKey: boolean }} Plan
 */

export const COPY = { action: 'Copy', running: 'Copying', done: 'copied', command: 'cp', deletesSource: false };
export const MOVE = { action: 'Move', running: 'Moving', done: 'moved', command: 'mv', deletesSource: true };

/** The largest source that CopyObject accepts, in bytes. */
const SINGLE_COPY_MAX = 5 * 2 ** 30;
const PART_BYTES = 256 * 2 ** 20;
const PARTS_MAX = 10000;
/** The page holds the list of all objects in memory. */
const OBJECTS_MAX = 200000;
const NAMED_MAX = 5;
const FAILURES_SHOWN_MAX = 200;

/** The headers that S3 stores with an object. The console's proxy passes them with the prefix `x-stored-`. */
const STORED_HEADERS = ['cache-control', 'content-disposition', 'content-encoding', 'content-language', 'expires'];
const KMS_HEADERS = ['x-amz-server-side-encryption', 'x-amz-server-side-encryption-aws-kms-key-id'];

/** @type {(headers: Headers, isWanted: (name: string) => boolean) => Record<string, string>} */
const picked = (headers, isWanted) => Object.fromEntries([...headers].filter(([name]) => isWanted(name)));

/**
 * Returns the metadata of an object, as headers for a request through the proxy.
 * @param {Headers} headers
 */
function metadataOf(headers) {
  const stored = STORED_HEADERS.map((name) => [`x-stored-${name}`, headers.get(`x-stored-${name}`) ?? (name.startsWith('content-') && headers.get(name))]);
  return { ...picked(headers, (name) => name === 'content-type' || /^x-(amz|minio)-meta-/.test(name)), ...Object.fromEntries(stored.filter(([, value]) => value)) };
}

/** @param {Snapshot} snapshot */
const fingerprint = ({ headers, tags }) => JSON.stringify([['etag', 'last-modified', 'x-amz-version-id'].map((name) => headers.get(name)), metadataOf(headers), tags]);

/** @param {Headers} headers */
const sizeOf = (headers) => Number(headers.get('content-length'));

/**
 * A response to HEAD has no body, so its status is the only explanation.
 * @type {Record<number, string>}
 */
const UNREADABLE = { 400: 'the console cannot read an object that is encrypted with a customer-provided key (SSE-C)', 404: 'the source no longer exists' };

/** @type {(source: Location) => Promise<Snapshot>} */
async function snapshotOf(source) {
  const { headers } = await request('HEAD', source).catch((error) => Promise.reject(UNREADABLE[error.status] ? new Error(UNREADABLE[error.status]) : error));
  // The count is absent without the permission to read tags. CopyObject then fails, but a multipart copy would drop them.
  const mayHaveTags = headers.has('x-amz-tagging-count') || sizeOf(headers) > SINGLE_COPY_MAX;
  return { headers, tags: mayHaveTags ? (await call('GET', { ...source, query: { ...source.query, tagging: '' } })).TagSet ?? [] : [] };
}

/**
 * Returns a description of the object at `location`, or null if there is none.
 * @type {(location: Location) => Promise<?{ text: string, size?: number }>}
 */
const occupant = (location) => request('HEAD', location).then(
  ({ headers }) => ({ text: `already exists (${bytes(sizeOf(headers))}, modified ${moment(headers.get('last-modified'))})`, size: sizeOf(headers) }),
  (error) => {
    if (error.status === 404) return null;
    if (error.status === 403) return { text: 'may already exist, but you have no permission to check' };
    // An object with a customer-provided key rejects a HEAD without that key.
    return error.status === 400 ? { text: 'already exists' } : Promise.reject(error);
  });

/** The work on the objects of a plan, and the dialog that shows its progress. */
class Transfer {
  /** The number of objects that are finished, by outcome. */
  counts = { done: 0, skipped: 0 };
  /** @type {{ item: Item, reason: string }[]} */
  failures = [];
  /** The bytes of the finished objects and parts. */
  bytesDone = 0;
  isStopped = false;
  /** @type {boolean | null} The answer that applies to all further conflicts. */
  overwritesAll = null;
  /** @type {Promise<unknown>} The last question, for which the next question waits. */
  lastQuestion = Promise.resolve();
  dismissQuestion = () => {};
  progress = h('div.stack.tight');
  question = h('div');

  /** @param {Plan} plan */
  constructor(plan) {
    this.plan = plan;
    this.bytesTotal = plan.items.reduce((sum, item) => sum + item.size, 0);
  }

  stop() {
    this.isStopped = true;
    this.dismissQuestion();
    this.draw();
  }

  summary() {
    const { plan: { items, mode }, counts: { done, skipped }, failures } = this;
    return [`${count(done)} of ${counted(items.length, 'object')} ${mode.done}`, skipped && `${count(skipped)} skipped`, failures.length && `${count(failures.length)} failed`].filter(Boolean).join(', ');
  }

  draw() {
    const { plan: { items, mode }, counts: { done, skipped }, failures, bytesDone, bytesTotal } = this;
    // Each object counts as one byte more, so that empty objects also advance the bar.
    update(this.progress, bar(bytesDone + done + skipped + failures.length, bytesTotal + items.length, mode.running),
      h('p', { role: 'status' }, `${this.summary()} · ${bytes(bytesDone)} of ${bytes(bytesTotal)}`),
      note(this.isStopped ? 'Stopping after the requests that are in progress.' : 'Keep this page open until the operation has finished.'));
  }

  /**
   * Resolves to whether the user agrees to overwrite an object. The dialog shows one question at a time.
   * @type {(key: string, state: string) => Promise<boolean>}
   */
  mayOverwrite(key, state) {
    const { target, items } = this.plan;
    /** @type {() => Promise<boolean>} */
    const askNow = () => new Promise((resolve) => {
      /** @param {boolean} overwrites */
      const answer = (overwrites) => {
        fill(this.question);
        resolve(overwrites);
      };
      /** @param {boolean} overwrites */
      const answerAll = (overwrites) => answer((this.overwritesAll = overwrites));
      if (this.isStopped || this.overwritesAll !== null) return answer(!this.isStopped && Boolean(this.overwritesAll));
      this.dismissQuestion = () => answer(false);
      const skip = button('Skip', () => answer(false));
      fill(this.question, h('div.notice.warn', { role: 'alert' },
        h('p', null, h('b', null, `${target.name}/${key}`), ` ${state}. `, target.versioning === 'Enabled' ? 'If you overwrite it, it becomes a previous version.' : 'Overwriting it cannot be undone.'),
        actions(skip, items.length > 1 && button('Skip all', () => answerAll(false)),
          // The second click of a double click would answer the next question.
          button('Overwrite', (/** @type {MouseEvent} */ { detail }) => detail > 1 || answer(true)), items.length > 1 && button('Overwrite all', () => answerAll(true)))));
      return skip.focus();
    });
    const answered = this.lastQuestion.then(askNow);
    this.lastQuestion = answered;
    return answered;
  }

  /**
   * Copies an object in parts. If that fails or is stopped, the upload is aborted.
   * @type {(destination: Location, snapshot: Snapshot, headers: Record<'source' | 'object' | 'condition', object>) => Promise<void>}
   */
  async copyInParts(destination, { headers: stored, tags }, { source, object, condition }) {
    const tagging = tags.map(({ Key, Value }) => `${encodeURIComponent(Key)}=${encodeURIComponent(Value)}`).join('&');
    const headers = { ...metadataOf(stored), ...object, ...(tagging && { 'x-amz-tagging': tagging }) };
    const { UploadId: uploadId } = await call('POST', { ...destination, query: { uploads: '' }, headers });
    const size = sizeOf(stored);
    const partBytes = Math.max(PART_BYTES, Math.ceil(size / PARTS_MAX));
    /** @type {{ PartNumber: number, ETag: string }[]} */
    const parts = [];
    let copied = 0;
    try {
      while (copied < size) {
        if (this.isStopped) throw new DOMException('the copy was stopped', 'AbortError');
        const [length, partNumber] = [Math.min(partBytes, size - copied), parts.length + 1];
        const range = { 'x-amz-copy-source-range': `bytes=${copied}-${copied + length - 1}` };
        const { ETag } = await call('PUT', { ...destination, query: { partNumber, uploadId }, headers: { ...source, ...range } });
        parts.push({ PartNumber: partNumber, ETag });
        copied += length;
        this.bytesDone += length;
        this.draw();
      }
      await call('POST', { ...destination, query: { uploadId }, headers: condition, root: 'CompleteMultipartUpload', content: { Parts: parts } });
    } catch (error) {
      // If the abort fails too, the destination folder lists the incomplete upload.
      await request('DELETE', { ...destination, query: { uploadId } }).catch(() => {});
      throw error;
    } finally {
      this.bytesDone -= copied;
    }
  }

  /** @type {(item: Item, snapshot: Snapshot, condition: object) => Promise<unknown>} */
  copy(item, snapshot, condition) {
    const [{ source: from, target, keepsKmsKey }, { headers }] = [this.plan, snapshot];
    const destination = { bucket: target.name, key: item.destination };
    const source = {
      'x-amz-copy-source': `${from.name}/${encodeURIComponent(item.key)}${item.version ? `?versionId=${item.version}` : ''}`,
      'x-amz-copy-source-if-match': headers.get('etag'),
    };
    // A copy does not inherit these properties from its source.
    const object = {
      'x-amz-storage-class': headers.get('x-quorate-storage-class') ?? headers.get('x-amz-storage-class') ?? 'STANDARD',
      ...picked(headers, (name) => name === 'x-amz-website-redirect-location' || (keepsKmsKey && headers.has(KMS_HEADERS[1]) && KMS_HEADERS.includes(name))),
    };
    return sizeOf(headers) > SINGLE_COPY_MAX ? this.copyInParts(destination, snapshot, { source, object, condition })
      : call('PUT', { ...destination, headers: { ...source, ...object, ...condition } });
  }

  /** @type {(source: Location, copied: Snapshot) => Promise<void>} */
  async deleteIfUnchanged(source, copied) {
    const changed = 'it changed after it was copied';
    const condition = { 'if-match': copied.headers.get('etag'), 'x-amz-if-match-last-modified-time': copied.headers.get('last-modified') };
    try {
      // The conditions of a delete cover neither the tags nor the metadata.
      if (fingerprint(await snapshotOf(source)) !== fingerprint(copied)) throw new Error(changed);
      await request('DELETE', { ...source, headers: this.plan.source.level === 'strong' ? condition : {} });
    } catch (/** @type {any} */ error) {
      throw new Error(`the copy exists, but the source was not deleted: ${error.status === 412 ? changed : error.message}`, { cause: error });
    }
  }

  /**
   * Copies or moves one object. Resolves to false if the user chose to keep the object at the destination.
   * @param {Item} item
   */
  async transfer(item) {
    const { mode, source: from, target } = this.plan;
    const source = { bucket: from.name, key: item.key, query: { versionId: item.version } };
    const destination = { bucket: target.name, key: item.destination };
    const state = this.overwritesAll ? null : await occupant(destination);
    // Folders merge without a question, because their markers hold no data.
    const isMarker = item.key.endsWith('/') && !item.size && state?.size === 0;
    if (state && !isMarker && !await this.mayOverwrite(item.destination, state.text)) return false;
    const snapshot = await snapshotOf(source);
    const condition = !state && !this.overwritesAll && target.level === 'strong' ? { 'if-none-match': '*' } : {};
    await this.copy(item, snapshot, condition).catch((error) => {
      throw error.status === 412 ? new Error('the source changed, or another client created the destination, during the copy') : error;
    });
    if (mode.deletesSource) await this.deleteIfUnchanged(source, snapshot);
    return true;
  }

  /** @param {Item} item */
  async attempt(item) {
    if (this.isStopped) return;
    try {
      if (await this.transfer(item)) this.counts.done += 1;
      else if (this.isStopped) return;
      else this.counts.skipped += 1;
    } catch (/** @type {any} */ error) {
      if (error.name === 'AbortError') return;
      this.failures.push({ item, reason: error.message });
      // Without a session or a connection, all other objects would fail in the same way.
      if ([0, 401].includes(error.status)) this.stop();
    }
    this.bytesDone += item.size;
    this.draw();
  }

  /** Shows the progress and then the failures. Resolves to the number of finished objects when the dialog has closed. */
  async run() {
    const { mode, target, items } = this.plan;
    const [controls, running] = [actions(button('Stop', () => this.stop())), new AbortController()];
    const dialog = open(`${mode.running} to ${target.name}`, this.progress, this.question, controls);
    dialog.addEventListener('close', () => this.stop(), { signal: running.signal });
    addEventListener('beforeunload', (event) => event.preventDefault(), { signal: running.signal });
    this.draw();
    await inParallel(items, (item) => this.attempt(item));
    running.abort();
    const { counts: { done, skipped }, failures } = this;
    const outcome = `${done + skipped + failures.length < items.length ? 'Stopped: ' : ''}${this.summary()}`;
    dialog.close();
    if (failures.length) return done + await this.showFailures(outcome);
    toast(outcome, done + skipped < items.length ? 'warn' : 'good');
    return done;
  }

  /**
   * Resolves to the number of objects that a retry has finished.
   * @type {(outcome: string) => Promise<number>}
   */
  showFailures(outcome) {
    const { plan, failures } = this;
    const columns = [{ title: 'Object', kind: 'prose', cell: (/** @type {typeof failures[0]} */ it) => it.item.key },
      { title: 'Reason', kind: 'prose', cell: (/** @type {typeof failures[0]} */ it) => sentence(it.reason) }];
    const dialog = open(`Some objects were not ${plan.mode.done}`, h('p.notice.bad', { role: 'alert' }, sentence(outcome)),
      h('div.limited', null, table('Failures', columns, failures.slice(0, FAILURES_SHOWN_MAX))),
      failures.length > FAILURES_SHOWN_MAX && note(`Showing the first ${FAILURES_SHOWN_MAX} of ${count(failures.length)} failures.`),
      actions(button('Retry failed', () => dialog.close('retry')), button('Close', () => dialog.close(), { class: 'primary' })));
    return new Promise((resolve) => dialog.addEventListener('close', () => {
      resolve(dialog.returnValue === 'retry' ? new Transfer({ ...plan, items: failures.map((it) => it.item) }).run() : 0);
    }));
  }
}

/**
 * Returns the new key of a selected object, or the new prefix of a selected folder.
 * @type {(row: Row, prefix: string, form: Form) => string}
 */
function destinationOf({ key, isFolder }, prefix, { folder, name }) {
  // A leading slash is a habit from file systems, unless the keys of this folder really start with one.
  const typed = prefix.startsWith('/') ? folder : folder.replace(/^\/+/, '');
  const parent = !typed || typed.endsWith('/') ? typed : `${typed}/`;
  if (name === undefined) return parent + key.slice(prefix.length);
  return parent + (isFolder ? `${name.replace(/\/+$/, '')}/` : name);
}

/**
 * Lists all objects of the selection before the first copy, so that the listing never contains a copy.
 * @type {(bucket: string, selection: { row: Row, destination: string }[], progress: Element, signal: AbortSignal) => Promise<Item[]>}
 */
async function listItems(bucket, selection, progress, signal) {
  /** @type {Item[]} */
  const items = [];
  for (const { row: { key: prefix, version, size = 0, isFolder }, destination } of selection) {
    if (!isFolder) items.push({ key: prefix, version, size, destination });
    for (let from = isFolder ? {} : null; from;) {
      const page = await list(/** @type {any} */ ({ bucket, prefix, from, signal }));
      items.push(...page.objects.map((/** @type {Item} */ it) => ({ key: it.key, size: it.size, destination: destination + it.key.slice(prefix.length) })));
      if (items.length > OBJECTS_MAX) throw new Error(`the selection has more than ${count(OBJECTS_MAX)} objects: select fewer, or run the command above`);
      update(progress, h('p', { role: 'status' }, `${counted(items.length, 'object')} found so far.`));
      from = page.next;
    }
  }
  return items;
}

/**
 * Rejects destinations within the source bucket that lie in the selection itself.
 * @type {(mode: Mode, selection: { row: Row, destination: string }[]) => void}
 */
function checkSelection({ done }, selection) {
  for (const { row: { key, version, isFolder }, destination } of selection) {
    if (destination === key && !version) throw new Error('the destination is the same as the source: choose another bucket, folder or name');
    if (isFolder && destination.startsWith(key)) throw new Error(`the folder ${key} cannot be ${done} into itself`);
  }
}

/**
 * Rejects a copy within one bucket that would overwrite another object of the selection.
 * @param {Item[]} items
 */
function checkOverlap(items) {
  const sources = new Set(items.filter((it) => !it.version).map((it) => it.key));
  const clash = items.find((it) => sources.has(it.destination));
  if (clash) throw new Error(`${clash.key} would overwrite ${clash.destination}, which is also selected: choose another destination`);
}

/**
 * Returns the field for the destination folder, which suggests the existing folders.
 * @param {string} prefix
 */
function folderField(prefix) {
  const suggestions = h('datalist', { id: 'destination-folders' });
  let listed = '';
  const suggest = async (/** @type {{ target: any }} */ { target: { form, value } }) => {
    const [bucket, parent] = [form.elements.bucket.value, value.slice(0, value.lastIndexOf('/') + 1)];
    const wanted = `${bucket}/${parent}`;
    if (listed === wanted) return;
    listed = wanted;
    const { folders } = await list(/** @type {any} */ ({ bucket, prefix: parent, delimiter: '/' })).catch(() => ({ folders: [] }));
    if (listed === wanted) fill(suggestions, folders.map((/** @type {string} */ folder) => h('option', { value: folder })));
  };
  return { suggestions, label: 'Destination folder', name: 'folder', value: prefix, list: suggestions.id, onfocus: suggest, oninput: suggest,
    placeholder: 'The top level of the bucket', help: 'The folder does not need to exist.' };
}

/** @type {(mode: Mode, source: Bucket, target: Bucket) => unknown[]} */
function caveats(mode, source, target) {
  const isOtherAccount = session.is_operator && target.used_as !== source.used_as;
  return [isOtherAccount && `The copy is made with the key of ${target.used_as}, which needs permission to read ${source.name}. You can grant it on the page “Access keys”.`,
    target.access === 'public' && target.name !== source.name && `${target.name} is public, so anyone may be able to read the copies.`,
    mode.deletesSource && source.versioning && `Previous versions stay in ${source.name}.`,
    mode.deletesSource && source.level !== 'strong' && `${source.name} has no conditional deletes, so a write that arrives just before a source is deleted can be lost.`,
  ].filter(Boolean).map((text) => h('p.notice.info', null, text));
}

/**
 * Asks for a destination, and copies or moves `rows`, which are entries of the folder `prefix`. Resolves to the number
 * of objects that were copied or moved.
 * @type {(mode: Mode, source: Bucket, prefix: string, rows: Row[]) => Promise<number>}
 */
export async function askToTransfer(mode, source, prefix, rows) {
  /** @type {Bucket[]} */
  const buckets = (await own('GET', 'buckets', undefined)).filter((/** @type {Bucket} */ it) => may(it, 'write'));
  if (!buckets.length) throw new Error('you have no permission to write to any bucket');
  const targetOf = (/** @type {Form} */ form) => buckets.find((it) => it.name === form.bucket) ?? buckets[0];
  const selectionOf = (/** @type {Form} */ form) => rows.map((row) => ({ row, destination: destinationOf(row, prefix, form) }));
  const [{ suggestions, ...folder }, remarks] = [folderField(prefix), h('div.stack.tight')];
  // A text field would drop the line breaks of a name.
  const name = rows.length === 1 && !/[\r\n]/.test(rows[0].key) && rows[0].key.slice(prefix.length).replace(/\/$/, '');
  const asked = await ask({
    title: mode.action, action: `Start ${mode.running.toLowerCase()}`,
    text: [h('ul.names', null, rows.slice(0, NAMED_MAX).map((row) => h('li', null, row.key)), rows.length > NAMED_MAX && h('li', null, `and ${count(rows.length - NAMED_MAX)} more`)),
      note('Metadata, tags and the storage class are retained. Previous versions, ACLs and Object Lock settings are not copied.'), remarks, suggestions],
    fields: [{ label: 'Destination bucket', name: 'bucket', options: buckets.map((it) => it.name).sort(), value: source.name }, folder,
      name && { label: 'Name', name: 'name', value: name, required: true }],
    line: (/** @type {Form} */ form) => {
      update(remarks, caveats(mode, source, targetOf(form)));
      return selectionOf(form).map(({ row: { key, version, isFolder }, destination }) => (version
        ? sh`aws s3api copy-object --bucket ${form.bucket} --key ${destination} --copy-source ${`${source.name}/${key}?versionId=${version}`}`
        : sh`aws s3 ${[mode.command, isFolder && '--recursive']} ${s3Url(source.name, key)} ${s3Url(form.bucket, destination)}`)).join('\n');
    },
    /** @type {(form: Form, progress: Element, signal: AbortSignal) => Promise<Plan>} */
    run: async (form, progress, signal) => {
      const [target, selection] = [targetOf(form), selectionOf(form)];
      const isWithin = target.name === source.name;
      // A PUT without a key would address the bucket.
      if (selection.some((it) => !it.destination)) throw new Error('an object without a name needs a destination folder');
      if (isWithin) checkSelection(mode, selection);
      const items = await listItems(source.name, selection, progress, signal);
      if (!items.length) throw new Error('the selection no longer contains any objects');
      if (isWithin) checkOverlap(items);
      // The default encryption of another bucket takes precedence over the KMS key of the source.
      const keepsKmsKey = isWithin || await call('GET', { bucket: target.name, query: { encryption: '' } })
        .then(({ Rules: rules }) => !rules?.[0]?.ApplyServerSideEncryptionByDefault, () => true);
      return { mode, source, target, items, keepsKmsKey };
    },
  });
  return asked ? new Transfer(asked.result).run() : 0;
}
