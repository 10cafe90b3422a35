// Requests to the key-value API, which the node signs for the session, and the dialogs that write and delete keys.

import { refusal, send } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { count, counted, moment, span } from './format.js';
import { toast } from './widgets.js';

/**
 * @typedef {{ bucket: string, key: string }} KeyName
 * @typedef {{ status: number, headers: Headers, document: any }} Reply
 * @typedef {{ value: string, encoding: string, contentType: string, ttl: string }} ValueForm
 * @typedef {{ value: string, bytes: number, stamp: string, content_type?: string, expires?: number, type?: string }} Sibling
 */

export const TTL_FIELD = { label: 'TTL in seconds', name: 'ttl', type: 'number', min: 1, placeholder: 'Never expires' };
const CHANGED = 'the key was changed after this page loaded it; close this dialog, refresh the page and try again';

/**
 * Parses JSON. An integer that a number cannot hold exactly, such as a large counter, becomes a `BigInt`.
 * @param {string} text
 */
const parse = (text) => JSON.parse(text, /** @type {any} */ ((/** @type {string} */ _, /** @type {unknown} */ value, /** @type {any} */ context) =>
  (Number.isInteger(value) && !Number.isSafeInteger(value) && context?.source ? BigInt(context.source) : value)));

/**
 * Sends a request. A missing key is a reply with status 404, and every other error is thrown.
 * @type {(method: string, options: { bucket: string, key?: string, query?: object, headers?: object, body?: unknown, signal?: AbortSignal }) => Promise<Reply>}
 */
export async function kv(method, { bucket, key, query = {}, headers = {}, ...options }) {
  const parameters = Object.entries(query).filter(([, value]) => value).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join('&');
  // Slashes are encoded, because the browser would otherwise resolve `..` segments in the key.
  const path = `kv/v1/${encodeURIComponent(key ? `${bucket}/${key}` : bucket)}${parameters && `?${parameters}`}`;
  const response = await send(path, { ...options, method, headers: Object.fromEntries(Object.entries(headers).filter(([, value]) => value)) });
  const [{ status }, text] = [response, await response.text()];
  if (status <= 300) return { status, headers: response.headers, document: text ? parse(text) : null };
  const error = /** @type {any} */ (refusal(status, text));
  if (error.code === 'no_such_key') return { status, headers: response.headers, document: null };
  throw status === 412 ? new Error(CHANGED) : error;
}

/** @param {KeyName} name */
export const read = (name) => kv('GET', { ...name, query: { format: 'json' } });
/** @param {Reply} reply */
export const contextOf = (reply) => reply.headers.get('x-quorate-context');
/** @param {string} base64 */
export const bytesOf = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
/** @param {string} stamp */
export const writtenAt = (stamp) => moment(parseInt(stamp, 10));
/** @param {number} expires */
export const secondsUntil = (expires) => Math.max(1, Math.ceil((expires - Date.now()) / 1000));
/** @param {number} [expires] */
export const expiry = (expires) => (expires ? `${moment(expires)} (in ${span(secondsUntil(expires))})` : 'never');

/**
 * Returns the text that `data` encodes, or null if it is binary.
 * @param {Uint8Array} data
 */
export function textOf(data) {
  try {
    return data.includes(0) ? null : new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data);
  } catch {
    return null;
  }
}

/**
 * Returns the fields of a plain value, filled in from `sibling` if there is one.
 * @param {Sibling} [sibling]
 */
export function valueFields(sibling) {
  const text = sibling ? textOf(bytesOf(sibling.value)) : '';
  // A text area would change carriage returns.
  const isText = text !== null && !text.includes('\r');
  return [{ label: 'Value', name: 'value', type: 'textarea', rows: 8, value: isText ? text : sibling?.value },
    { label: 'Encoding', name: 'encoding', options: [{ value: 'text', label: 'Text (UTF-8)' }, { value: 'base64', label: 'Base64' }], value: isText ? 'text' : 'base64' },
    { label: 'Content type', name: 'contentType', value: sibling?.content_type, placeholder: 'application/json' },
    { ...TTL_FIELD, value: sibling?.expires && secondsUntil(sibling.expires) }];
}

/** @type {(name: KeyName, form: ValueForm, context: ?string) => string} */
export function putLine({ bucket, key }, { value, encoding, contentType, ttl }, context) {
  const flags = [contentType && `--content-type=${contentType}`, ttl && ['--ttl', ttl], context && ['--context', context]];
  return `${sh`printf %s ${value}`}${encoding === 'base64' ? ' | base64 -d' : ''} | ${sh`quorate kv put ${bucket} ${key} ${flags}`}`;
}

/** @type {(name: KeyName, form: ValueForm, context: ?string) => Promise<Reply>} */
export function put(name, { value, encoding, contentType, ttl }, context) {
  let body;
  try {
    body = encoding === 'base64' ? bytesOf(value) : new TextEncoder().encode(value);
  } catch {
    throw new Error('the value is not valid Base64');
  }
  return kv('PUT', { ...name, body, headers: { 'content-type': contentType, 'x-quorate-ttl': ttl, 'x-quorate-context': context } });
}

/**
 * Returns the update that adds `amount` to a counter. It is built as text, because a number would round large amounts.
 * @param {string} amount
 */
export function increment(amount) {
  if (!/^[+-]?\d+$/.test(amount.trim())) throw new Error(`'${amount}' is not a whole number`);
  return `{"increment":${BigInt(amount)}}`;
}

/** @param {string} text */
export const linesOf = (text) => text.split('\n').filter(Boolean);

/**
 * Asks, and deletes a key. With a context, only the values that the page has shown are deleted.
 * @type {(name: KeyName, context?: ?string) => Promise<unknown>}
 */
export const askToDeleteKey = ({ bucket, key }, context) => ask({
  title: 'Delete', action: 'Delete', isDangerous: true, text: [h('ul.names', null, h('li', null, key)), h('p', null, 'This cannot be undone.')],
  line: () => sh`quorate kv delete ${bucket} ${key} ${[context && ['--context', context]]}`,
  run: () => kv('DELETE', { bucket, key, headers: { 'x-quorate-context': context } }),
});

/**
 * Asks, and deletes all keys under `prefix`, or all keys of the bucket if it is empty.
 * @type {(bucket: string, prefix: string, fields?: object[]) => Promise<unknown>}
 */
export function askToDeletePrefix(bucket, prefix, fields) {
  /** @type {(form: unknown, progress: HTMLElement, signal: AbortSignal) => Promise<void>} */
  const run = async (_, progress, signal) => {
    let [deleted, token] = [0, null];
    do {
      const { document: page } = await kv('DELETE', { bucket, query: { prefix, all: !prefix, token }, signal });
      [deleted, token] = [deleted + page.deleted, page.next];
      if (page.failed.length) throw new Error(`${count(deleted)} deleted, but ${page.failed[0].key} failed with ${page.failed[0].error.code}`);
      fill(progress, h('p', { role: 'status' }, `${count(deleted)} deleted so far. Choose Cancel to stop.`));
    } while (token);
    toast(`${counted(deleted, 'key')} deleted`);
  };
  return ask({
    title: 'Delete', action: 'Delete', isDangerous: true, fields, run,
    text: [h('ul.names', null, h('li', null, prefix ? `All keys under ${prefix}` : `All keys in ${bucket}`)), h('p', null, 'This cannot be undone. Objects are not affected.')],
    line: () => (prefix ? sh`quorate kv delete ${bucket} --prefix ${prefix} --force` : sh`quorate kv delete ${bucket} --all --force`),
  });
}
