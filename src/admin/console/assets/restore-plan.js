// The restore of a versioned bucket to an earlier time. It makes the same decisions and requests as
// `quorate bucket restore` (src/cli/restore/), so either one can resume the other.
//
// A restore only adds versions and delete markers, and each write is conditional on the state in the listing.
// Its memory use does not depend on the number of keys or versions.

import { call, decoded, request } from './s3.js';

/** @typedef {{key: string, id: string, etag: string, size: number, written: number, deleted: ?number, isLatest: boolean, isMarker: boolean}} Version */
/**
 * The relevant versions of one key.
 * @typedef {object} History
 * @property {Version} current
 * @property {?string} replaced The ID of the version or delete marker that `current` replaced.
 * @property {?Version} past The version or delete marker that was current at the time to restore.
 * @property {boolean} wasDeletedLater Whether `past` is known to have been deleted only after that time.
 */
/**
 * @typedef {object} Options
 * @property {string} bucket
 * @property {string} prefix
 * @property {number} time The last second whose writes are restored, in Unix time.
 * @property {boolean} hidesNewKeys
 * @property {boolean} includesDeleted
 * @property {number} partBytes
 */
/** @typedef {{action: 'unchanged' | 'restore' | 'delete' | 'keep' | 'fail', source?: Version, reason?: string}} Outcome */
/** @typedef {Outcome & {key: string}} Entry */
/** @typedef {Record<string, string>} HeaderMap */

/** The maximum number of changes, and of failures, that a summary lists. */
export const LISTED_MAX = 1000;
/** Browsers open six connections to a host, and the rest of the console needs one. */
const CONCURRENCY = 5;
const RETRIES_MAX = 6;
const BACKOFF_MS = 200;
const PARTS_MAX = 10_000;
/** The metadata by which a second run recognizes a restored copy. */
const MARK = 'x-amz-meta-quorate-restored';
const ENCRYPTION = 'x-amz-server-side-encryption';
/** The prefixes of the response headers that a copy takes from its source under the same name. */
const PRESERVED = ['content-type', 'x-amz-meta-', 'x-minio-meta-', 'x-amz-website-redirect-location', 'x-stored-', ENCRYPTION];
/** The headers that the console's proxy accepts only with the prefix `x-stored-`, although its responses have no prefix. */
const PREFIXED = ['content-disposition', 'content-language'];

/** @param {string} text */
const seconds = (text) => Math.floor(Date.parse(text) / 1000);
/** @param {History} history */
const sourceOf = ({ past }) => (past?.isMarker ? null : past);
/** The mark names the replaced version too, so it becomes invalid if a client carries it over to a later write. */
const mark = (/** @type {Version} */ source, /** @type {string} */ replaced) => `${source.id} over ${replaced}`;
/** @type {(current: Version) => HeaderMap} */
const ifUnchanged = (current) => (current.isMarker ? { 'if-none-match': '*' } : { 'if-match': `"${current.etag}"` });
/** @type {(error: unknown) => {status?: number, code?: string, message: string}} */
const failureOf = (error) => /** @type {Error} */ (error);

/** @type {(entry: Record<string, string> & {Size?: number, IsLatest: boolean}) => Version} */
const versionOf = (entry) => ({
  key: decoded(entry.Key),
  id: entry.VersionId,
  etag: (entry.ETag ?? '').replaceAll('"', ''),
  size: entry.Size ?? 0,
  written: seconds(entry.LastModified),
  deleted: entry.QuorateDeleted && !entry.IsLatest ? seconds(entry.QuorateDeleted) : null,
  isLatest: entry.IsLatest,
  isMarker: entry.Size == null,
});

/**
 * Adds the next entry of a listing, in which the versions of a key are ordered from new to old.
 * @type {(histories: History[], version: Version, options: Options) => void}
 */
function addVersion(histories, version, { time, includesDeleted }) {
  const wasGone = version.deleted != null && version.deleted <= time && !includesDeleted;
  const candidate = { past: version.written <= time && !wasGone ? version : null, wasDeletedLater: version.deleted != null };
  const history = histories.at(-1);
  if (history?.current.key !== version.key) {
    histories.push({ current: version, replaced: null, ...candidate });
    return;
  }
  if (version.isLatest) {
    Object.assign(history, { current: version, replaced: null });
    // In a backup, deleted versions can precede the current one. An earlier release does not report the time of their deletion.
    if (!history.wasDeletedLater && !includesDeleted) history.past = null;
  } else {
    history.replaced ??= version.id;
  }
  if (!history.past) Object.assign(history, candidate);
}

/** The plan or the result of a restore. */
export class Summary {
  keys = 0;
  counts = { unchanged: 0, restore: 0, delete: 0, keep: 0, fail: 0 };
  bytes = 0;
  /** The number of keys that had an object at the time to restore. */
  pastObjects = 0;
  /** @type {Entry[]} */
  changes = [];
  /** @type {Entry[]} */
  failures = [];

  /** @param {Entry} entry */
  add(entry) {
    this.keys += 1;
    this.counts[entry.action] += 1;
    this.bytes += entry.source?.size ?? 0;
    const list = entry.action === 'fail' ? this.failures : this.changes;
    if (entry.action !== 'unchanged' && list.length < LISTED_MAX) list.push(entry);
  }

  /** The number of keys that are written. */
  get writes() {
    return this.counts.restore + this.counts.delete;
  }

  /** Whether the plan hides more objects than it leaves, as a mistyped time does. */
  get isDangerous() {
    return this.counts.delete > this.pastObjects;
  }
}

/** One pass over the versions of a bucket, which either plans or applies a restore. */
export class Pass {
  summary = new Summary();

  /**
   * `signal` prevents further writes. It does not abort those in flight, so the summary counts every change.
   * @param {Options} options
   * @param {'plan' | 'apply'} mode
   * @param {AbortSignal} signal
   */
  constructor(options, mode, signal) {
    this.options = options;
    this.writes = mode === 'apply';
    this.signal = signal;
  }

  /** Fills the summary. Rejects if the pass is cancelled, or if no further key can be handled. */
  async run() {
    const { bucket, prefix } = this.options;
    /** @type {History[]} */
    const histories = [];
    const query = { versions: '', prefix, 'encoding-type': 'url' };
    for (let hasMore = true; hasMore;) {
      await this.requireVersioning();
      const page = await this.retry(() => call('GET', { bucket, query, signal: this.signal }));
      for (const entry of page.Versions ?? []) addVersion(histories, versionOf(entry), this.options);
      hasMore = page.IsTruncated;
      if (hasMore) Object.assign(query, { 'key-marker': decoded(page.NextKeyMarker), 'version-id-marker': page.NextVersionIdMarker || null });
      // The versions of the last key may continue on the next page.
      await this.settleAll(histories.splice(0, histories.length - Number(hasMore)));
    }
  }

  async requireVersioning() {
    const { Status: status } = await this.retry(() => call('GET', { bucket: this.options.bucket, query: { versioning: '' }, signal: this.signal }));
    if (!status) throw new Error('versioning was never enabled, so the bucket has no earlier versions');
    if (status !== 'Enabled') throw new Error('versioning is suspended, so a write could replace a version; enable it first');
  }

  /**
   * Repeats a request while the cluster is overloaded or unavailable.
   * @template T
   * @param {() => Promise<T>} attempt
   */
  async retry(attempt) {
    for (let retries = 0; ; retries += 1) {
      this.signal.throwIfAborted();
      try {
        return await attempt();
      } catch (error) {
        if (failureOf(error).status !== 503 || retries === RETRIES_MAX) throw error;
      }
      await new Promise((resolve) => {
        const woken = AbortSignal.any([this.signal, AbortSignal.timeout(BACKOFF_MS * 2 ** retries)]);
        if (woken.aborted) resolve(null);
        woken.onabort = resolve;
      });
    }
  }

  /** @param {History[]} histories */
  async settleAll(histories) {
    this.summary.pastObjects += histories.filter(sourceOf).length;
    /** @type {unknown[]} */
    const errors = [];
    const work = async () => {
      for (let history; !errors.length && (history = histories.shift());) {
        this.summary.add({ key: history.current.key, ...await this.settle(history) });
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, () => work().catch((error) => errors.push(error))));
    if (errors.length) throw errors[0];
  }

  /**
   * Handles one key. Rejects only after a cancellation or without a node or session, because other keys may succeed.
   * @param {History} history
   * @returns {Promise<Outcome>}
   */
  async settle(history) {
    try {
      return await this.retry(() => this.restoreKey(history));
    } catch (error) {
      const { status, code, message } = failureOf(error);
      if (!status || status === 401) throw error;
      return { action: 'fail', reason: code === 'PreconditionFailed' || code === 'NoSuchKey' ? 'the key changed during the restore' : message };
    }
  }

  /**
   * @param {History} history
   * @returns {Promise<Outcome>}
   */
  async restoreKey(history) {
    const [{ current }, source] = [history, sourceOf(history)];
    if (!source) {
      if (current.isMarker) return { action: 'unchanged' };
      if (!this.options.hidesNewKeys) return { action: 'keep' };
      if (this.writes) await request('DELETE', { bucket: this.options.bucket, key: current.key, headers: ifUnchanged(current) });
      return { action: 'delete' };
    }
    if (source === current || await this.isRestored(history, source)) return { action: 'unchanged' };
    const stored = await this.head(source);
    if (!stored) return { action: 'fail', reason: `version ${source.id} uses SSE-C; copy it with its key` };
    if (this.writes) await this.copy(source, current, stored);
    return { action: 'restore', source };
  }

  /** Returns the target of a request for a version. @param {Version} version */
  at({ key, id }, query = {}) {
    return { bucket: this.options.bucket, key, query: { ...query, versionId: id } };
  }

  /** Returns the headers of a version, or null if reading it needs the client's key (SSE-C). @param {Version} version */
  async head(version) {
    try {
      return (await request('HEAD', this.at(version))).headers;
    } catch (error) {
      if (failureOf(error).status !== 400) throw error;
      // A response to HEAD has no error code, and a deleted KMS key has the same status.
      const cause = await request('GET', { ...this.at(version), headers: { range: 'bytes=0-0' } }).then(() => error, (it) => it);
      if (cause.code === 'InvalidRequest') return null;
      throw cause;
    }
  }

  /**
   * Returns whether the current version is a copy of `source` from an earlier run.
   * @param {History} history
   * @param {Version} source
   */
  async isRestored({ current, replaced }, source) {
    if (replaced == null || current.isMarker || current.size !== source.size) return false;
    const headers = await this.head(current) ?? new Headers();
    const areDigests = !headers.has(ENCRYPTION) && !`${current.etag}${source.etag}`.includes('-');
    return headers.get(MARK) === mark(source, replaced) && (!areDigests || current.etag === source.etag);
  }

  /** Returns the headers that grant the ACL of `source`, or none if it has the default ACL. @param {Version} source */
  async grants(source) {
    const acl = await call('GET', this.at(source, { acl: '' }));
    /** @type {{Permission: string, Grantee: {ID?: string, URI?: string}}[]} */
    const grants = acl.AccessControlList.Grants ?? [];
    /** @type {HeaderMap} */
    const headers = {};
    for (const { Permission: permission, Grantee: { ID: id, URI: uri } } of grants) {
      const name = `x-amz-grant-${permission.toLowerCase().replaceAll('_', '-')}`;
      headers[name] = [headers[name], id ? `id="${id}"` : `uri="${uri}"`].filter(Boolean).join(',');
    }
    return grants.every((it) => it.Grantee.ID === acl.Owner?.ID) ? {} : headers;
  }

  /**
   * Copies `source` on top of `current`.
   * @param {Version} source
   * @param {Version} current
   * @param {Headers} stored The headers of the source.
   */
  async copy(source, current, stored) {
    const headers = await this.grants(source);
    stored.forEach((value, name) => {
      if (PREFIXED.includes(name)) headers[`x-stored-${name}`] = value;
      else if (name !== MARK && PRESERVED.some((prefix) => name.startsWith(prefix))) headers[name] = value;
    });
    // A response omits STANDARD, but a copy without a class gets the bucket's default class.
    headers['x-amz-storage-class'] = stored.get('x-quorate-storage-class') ?? stored.get('x-amz-storage-class') ?? 'STANDARD';
    try {
      await this.write(source, current, { ...headers, [MARK]: mark(source, current.id) });
    } catch (error) {
      if (failureOf(error).code !== 'MetadataTooLarge') throw error;
      // Without the mark, a second run merely copies the version again.
      await this.write(source, current, headers);
    }
  }

  /**
   * @param {Version} source
   * @param {Version} current
   * @param {HeaderMap} headers
   */
  async write(source, current, headers) {
    this.signal.throwIfAborted();
    const object = { bucket: this.options.bucket, key: source.key };
    const from = { 'x-amz-copy-source': `${object.bucket}/${encodeURIComponent(source.key)}?versionId=${source.id}` };
    if (source.size <= this.options.partBytes) {
      await call('PUT', { ...object, headers: { ...headers, ...from, ...ifUnchanged(current), 'x-amz-metadata-directive': 'REPLACE' } });
      return;
    }
    /** @type {{TagSet: {Key: string, Value: string}[]}} */
    const { TagSet: tags } = await call('GET', this.at(source, { tagging: '' }));
    const tagging = tags.map((it) => `${encodeURIComponent(it.Key)}=${encodeURIComponent(it.Value)}`).join('&');
    const { UploadId: uploadId } = await call('POST', { ...object, query: { uploads: '' }, headers: { ...headers, ...(tagging && { 'x-amz-tagging': tagging }) } });
    try {
      const [partBytes, parts] = [Math.max(this.options.partBytes, Math.ceil(source.size / PARTS_MAX)), /** @type {object[]} */ ([])];
      for (let start = 0; start < source.size; start += partBytes) {
        this.signal.throwIfAborted();
        const range = `bytes=${start}-${Math.min(start + partBytes, source.size) - 1}`;
        const part = await call('PUT', { ...object, query: { partNumber: parts.length + 1, uploadId }, headers: { ...from, 'x-amz-copy-source-range': range } });
        parts.push({ PartNumber: parts.length + 1, ETag: part.ETag });
      }
      await call('POST', { ...object, query: { uploadId }, headers: ifUnchanged(current), root: 'CompleteMultipartUpload', content: { Parts: parts } });
    } catch (error) {
      // The first error is the one to report.
      await request('DELETE', { ...object, query: { uploadId } }).catch(() => {});
      throw error;
    }
  }
}
