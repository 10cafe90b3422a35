// One file on its way into a bucket. A large one goes in parts, and each part is sent again until it has arrived.
//
// The browser remembers the id of an upload under the file's place, size and date, and a checksum of each part that has
// arrived. So the same file goes on with the parts that are missing or differ, also after the tab was closed.

import { authorization, silence } from './api.js';
import { crc32Of } from './crc32.js';
import { address, call, failure, request } from './s3.js';

const PART_BYTES = 16 * 2 ** 20;
const PARTS_MAX = 10000;
/** Browsers open six connections to a host, and the pages need some. */
export const BODIES_MAX = 3;
/** A connection that has taken nothing for so long is taken for broken. */
const STALL_MS = 60000;
const PAUSE_MAX_MS = 5000;

let freeBodies = BODIES_MAX;
const waiting = [];

async function inTurn(work) {
  if (freeBodies) freeBodies -= 1;
  else await new Promise((resolve) => waiting.push(resolve));
  try {
    return await work();
  } finally {
    if (waiting.length) waiting.shift()();
    else freeBodies += 1;
  }
}

/** Puts `body` and resolves to its ETag. `fetch` would not tell how much of it is gone. */
function put({ headers = {}, ...target }, body, signal, onprogress) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const sending = new XMLHttpRequest();
    const abort = () => sending.abort();
    let stall = setTimeout(abort, STALL_MS);
    sending.upload.onprogress = ({ loaded }) => {
      clearTimeout(stall);
      stall = setTimeout(abort, STALL_MS);
      onprogress(loaded);
    };
    sending.onloadend = () => {
      clearTimeout(stall);
      signal.removeEventListener('abort', abort);
      if (sending.status === 200) resolve(sending.getResponseHeader('etag'));
      else reject(sending.status ? failure(sending.status, sending.responseText) : silence());
    };
    signal.addEventListener('abort', abort);
    sending.open('PUT', address(target));
    sending.setRequestHeader('authorization', authorization());
    Object.entries(headers).forEach((header) => sending.setRequestHeader(...header));
    sending.send(body);
  });
}

const mayPass = ({ status, code }) => code === 'RequestTimeout' || (code !== 'Unreadable' && [0, 500, 502, 503, 504].includes(status));

export class Upload {
  /** `queued`, `sending`, `exists`, `failed`, `done` or `cancelled`. */
  state = 'queued';
  /** Why it has failed, or why it is being tried again. */
  trouble = null;
  /** Bytes that are gone, by part. */
  #gone = new Map();
  #stop = new AbortController();

  constructor({ bucket, key, file }) {
    Object.assign(this, { bucket, key, file, target: { bucket: bucket.name, key }, mayReplace: bucket.versioning === 'Enabled' });
    this.keptAs = `quorate.upload ${JSON.stringify([bucket.name, key, file.size, file.lastModified])}`;
    this.partsKeptAs = `${this.keptAs} parts`;
  }

  get sent() {
    return this.state === 'done' ? this.file.size : [...this.#gone.values()].reduce((sum, bytes) => sum + bytes, 0);
  }

  /** Resolves when it has come to a state other than `sending`. */
  async run() {
    Object.assign(this, { state: 'sending', trouble: null });
    this.#stop = new AbortController();
    try {
      if (!this.mayReplace && await this.#exists()) this.state = 'exists';
      else {
        await (this.file.size > PART_BYTES ? this.#sendInParts() : this.#send(0, this.file, { headers: this.#condition }));
        this.state = 'done';
      }
    } catch (error) {
      this.#stop.abort();
      if (this.state === 'sending') Object.assign(this, error.status === 412 ? { state: 'exists' } : { state: 'failed', trouble: error });
    }
  }

  /** Keeps an object that came since it was looked for, or that this credential cannot see, where the level can. */
  get #condition() {
    return !this.mayReplace && this.bucket.level === 'strong' ? { 'if-none-match': '*' } : {};
  }

  #forget() {
    [this.keptAs, this.partsKeptAs].forEach((name) => localStorage.removeItem(name));
  }

  /** Stops it, and has its parts deleted. If that fails, the folder lists it as unfinished. */
  cancel() {
    this.state = 'cancelled';
    this.#stop.abort();
    const uploadId = localStorage.getItem(this.keptAs);
    this.#forget();
    if (uploadId) request('DELETE', { ...this.target, query: { uploadId } }).catch(() => {});
  }

  /** Does `attempt` until it succeeds, or fails for a reason that will not pass. */
  async #persist(attempt) {
    for (let pause = 250; ; pause = Math.min(pause * 2, PAUSE_MAX_MS)) {
      this.#stop.signal.throwIfAborted();
      try {
        const result = await attempt();
        if (this.state === 'sending') this.trouble = null;
        return result;
      } catch (error) {
        if (!mayPass(error) || this.#stop.signal.aborted) throw error;
        this.trouble = error;
      }
      // To the browser a file that was changed or removed looks like a broken connection.
      await this.file.slice(0, 1).arrayBuffer();
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }

  #exists() {
    // Who may not read cannot know.
    const isAbsent = (error) => ([403, 404].includes(error.status) ? false : Promise.reject(error));
    // An object under its writer's own key refuses a HEAD.
    const isSealed = (error) => (error.status === 400 ? true : isAbsent(error));
    return this.#persist(() => request('HEAD', this.target).then(() => true, isSealed));
  }

  #send(part, body, how) {
    return this.#persist(() => inTurn(() => put({ ...this.target, ...how }, body, this.#stop.signal, (bytes) => this.#gone.set(part, bytes))));
  }

  /** The parts that an earlier try has stored, by number; null if that upload is no more. */
  async #storedParts(uploadId) {
    const parts = new Map();
    try {
      for (let page = { IsTruncated: true }; page.IsTruncated;) {
        const query = { uploadId, 'part-number-marker': page.NextPartNumberMarker };
        page = await this.#persist(() => call('GET', { ...this.target, query }));
        page.Parts?.forEach((part) => parts.set(part.PartNumber, part));
      }
    } catch (error) {
      if (error.code === 'NoSuchUpload') return null;
      throw error;
    }
    return parts;
  }

  async #sendInParts() {
    const { file, target } = this;
    let uploadId = localStorage.getItem(this.keptAs);
    let stored = uploadId && await this.#storedParts(uploadId);
    if (!stored) {
      const headers = { 'content-type': file.type || 'application/octet-stream' };
      ({ UploadId: uploadId } = await this.#persist(() => call('POST', { ...target, query: { uploads: '' }, headers })));
      localStorage.setItem(this.keptAs, uploadId);
      stored = new Map();
    }
    const size = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
    const parts = Array.from({ length: Math.ceil(file.size / size) }, (_, at) => ({ PartNumber: at + 1 }));
    const [left, arrived] = [[...parts], JSON.parse(localStorage.getItem(this.partsKeptAs) ?? '{}')];
    this.#gone = new Map();
    const sender = async () => {
      for (let part = left.shift(); part; part = left.shift()) {
        const { PartNumber: partNumber } = part;
        const body = file.slice((partNumber - 1) * size, partNumber * size);
        const [sum, known] = [await crc32Of(body), arrived[partNumber]];
        const isThere = known?.sum === sum && known.etag === stored.get(partNumber)?.ETag;
        part.ETag = isThere ? known.etag : await this.#send(partNumber, body, { query: { partNumber, uploadId } });
        this.#stop.signal.throwIfAborted();
        this.#gone.set(partNumber, body.size);
        arrived[partNumber] = { sum, etag: part.ETag };
        localStorage.setItem(this.partsKeptAs, JSON.stringify(arrived));
      }
    };
    await Promise.all(Array.from({ length: BODIES_MAX }, sender));
    const completion = { query: { uploadId }, headers: this.#condition, root: 'CompleteMultipartUpload', content: { Parts: parts } };
    await this.#persist(() => call('POST', { ...target, ...completion }));
    this.#forget();
  }
}
