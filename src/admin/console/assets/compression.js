// The compression of a bucket: its editor and the description of its saving.

import { admin } from './api.js';
import { sh } from './commands.js';
import { bytes, counted } from './format.js';

/**
 * @typedef {{ name: string }} Bucket
 * @typedef {{ mode: string }} Values The contents of the form.
 * @typedef {Values & { inactive_because?: string, logical_bytes: number, saved_bytes: number, compressed_objects: number, complete: boolean }} Report
 */

const MODES = [
  { value: 'off', label: 'off' },
  { value: 'on', label: 'on: objects that are not encrypted' },
  { value: 'all', label: 'all: also SSE-S3 and SSE-KMS objects' },
];

/** @type {(bucket: Bucket) => Promise<Report>} */
export const loadCompression = (bucket) => admin('GET', `buckets/${bucket.name}/compression`);

/**
 * Returns the facts about compression for a bucket's general settings.
 * @param {Report} report
 */
export function compressionFacts({ mode, inactive_because: reason, logical_bytes: logical, saved_bytes: saved, compressed_objects: objects, complete }) {
  const saving = `${bytes(saved)} of ${bytes(logical)} (${Math.floor(100 * saved / logical)}%) by compressing ${counted(objects, 'object')}`;
  return {
    Compression: reason ? `${mode}, but inactive because ${reason}` : mode,
    Saved: saved > 0 ? `${saving}${complete ? '' : '; some index shards were not counted'}` : undefined,
  };
}

/** The editor for the compression of a bucket, in the form that `documents.js` describes. */
export const compressionSetting = {
  title: 'Compression', isForOperators: true,
  about: 'Compression stores new objects with Zstandard. Clients see no difference, and existing objects stay as they are.',
  fields: () => [{ label: 'Compression mode', path: 'mode', options: MODES }],
  /** @type {(bucket: Bucket, values: Values) => string | false} */
  warning: (_, { mode }) => mode === 'all' && 'The stored length of an encrypted object will reveal how well its content compresses.',
  /** @param {Bucket} bucket */
  load: async (bucket) => ({ mode: (await loadCompression(bucket)).mode }),
  /** @type {(bucket: Bucket, values: Values) => Promise<unknown>} */
  save: (bucket, values) => admin('PATCH', `buckets/${bucket.name}/compression`, values),
  /** @type {(bucket: Bucket, values: Values) => string} */
  line: (bucket, { mode }) => sh`quorate bucket set ${bucket.name} --compression ${mode}`,
};
