// The rate limits of access keys and buckets: their form fields, their description and their command-line flags.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { bytes, counted, exactBytes, parseBytes } from './format.js';

/**
 * @typedef {{ name: string, flag: string, label: string, isBytes?: boolean, describe: (rate: number) => string }} Limit
 * @typedef {Record<string, number>} Rates The stored limits, by the name of their JSON field.
 * @typedef {Record<string, string | number | undefined>} Values The contents of the form.
 * @typedef {{ name: string, rate_limits?: Rates }} Tenant
 */

/** @type {Limit[]} */
const LIMITS = [
  { name: 'reads', flag: '--read-rate', label: 'Read requests per second', describe: (rate) => `${counted(rate, 'read')}/s` },
  { name: 'writes', flag: '--write-rate', label: 'Write requests per second', describe: (rate) => `${counted(rate, 'write')}/s` },
  { name: 'lists', flag: '--list-rate', label: 'Listings per second', describe: (rate) => `${counted(rate, 'listing')}/s` },
  { name: 'read_bytes', flag: '--read-bandwidth', label: 'Bytes read per second', isBytes: true, describe: (rate) => `${bytes(rate)}/s read` },
  { name: 'write_bytes', flag: '--write-bandwidth', label: 'Bytes written per second', isBytes: true, describe: (rate) => `${bytes(rate)}/s written` },
];
const ABOUT = 'Each node applies these limits separately. Requests above a limit are rejected with 503 SlowDown, and transfers are slowed down. Leave a field empty for no limit.';

/**
 * Describes the limits that are set.
 * @param {Rates} [limits]
 */
export const rateLimits = (limits = {}) => LIMITS.filter(({ name }) => limits[name]).map(({ name, describe }) => describe(limits[name])).join(', ') || 'none';

/**
 * Converts stored limits to the values of the form.
 * @param {Rates} [limits]
 */
const toForm = (limits = {}) => Object.fromEntries(LIMITS.filter(({ name }) => limits[name])
  .map(({ name, isBytes }) => [name, isBytes ? exactBytes(limits[name]) : limits[name]]));

/**
 * Parses one field. An empty field yields 0, which removes the limit.
 * @param {Limit} limit
 * @param {Values[string]} text
 */
function parseRate({ label, isBytes }, text) {
  if (text === undefined || text === '') return 0;
  const rate = isBytes ? parseBytes(text) : Number(text);
  if (!Number.isInteger(rate) || rate < 1) throw new Error(`'${label}' must be a whole number greater than 0; leave the field empty for no limit`);
  return rate;
}

/**
 * Converts the values of the form to a request. Unknown fields are kept, so that the server rejects them.
 * @param {Values} values
 */
const toChange = (values) => ({ ...values, ...Object.fromEntries(LIMITS.map((limit) => [limit.name, parseRate(limit, values[limit.name])])) });

/** @param {Values} values */
const toFlags = (values) => LIMITS.flatMap(({ name, flag }) => [flag, String(values[name] || 'none')]);

/** The editor for the rate limits of a bucket, in the form that `documents.js` describes. */
export const rateLimitSetting = {
  title: 'Rate limits', isForOperators: true, about: ABOUT,
  fields: () => LIMITS.map(({ name, label, isBytes }) => ({ label, path: name, ...(isBytes ? { placeholder: '100MiB' } : { kind: 'number' }) })),
  /** @param {Tenant} bucket */
  load: async (bucket) => toForm(bucket.rate_limits),
  /** @type {(bucket: Tenant, values: Values) => Promise<unknown>} */
  save: (bucket, values) => admin('PATCH', `buckets/${bucket.name}/rate-limits`, toChange(values)),
  /** @type {(bucket: Tenant, values: Values) => string} */
  line: (bucket, values) => sh`quorate bucket set ${bucket.name} ${toFlags(values)}`,
};

/**
 * Opens the dialog for the rate limits of an access key's account.
 * @param {Tenant & { access_key_id: string }} key
 */
export function askForRateLimits(key) {
  const current = toForm(key.rate_limits);
  // The dialog has no type annotations, so its inferred options are too narrow.
  return ask(/** @type {any} */ ({
    title: `Rate limits for ${key.name}`, text: ABOUT, action: 'Save',
    fields: LIMITS.map(({ name, label, isBytes }) => ({ label, name, value: current[name], ...(isBytes ? { placeholder: '100MiB' } : { type: 'number', min: 1 }) })),
    line: (/** @type {Values} */ values) => sh`quorate key set ${key.access_key_id} ${toFlags(values)}`,
    run: (/** @type {Values} */ values) => admin('PATCH', `keys/${encodeURIComponent(key.access_key_id)}/rate-limits`, toChange(values)),
  }));
}
