// One key of the key-value API: its value or its siblings, or its counter or set. Each change to a plain value sends the
// context of the read that the page shows, so it never overwrites a value that the user has not seen.

import { crumbsTo, loadBucket, mayUseValues } from './bucket.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes, count, counted } from './format.js';
import { TTL_FIELD, askToDeleteKey, bytesOf, contextOf, expiry, increment, kv, linesOf, put, putLine, read, textOf, valueFields, writtenAt } from './kv.js';
import { backTo, to } from './routes.js';
import { saveAs } from './s3.js';
import { actions, button, card, command, empty, facts, heading, note, table } from './widgets.js';

/**
 * @typedef {import('./kv.js').KeyName} KeyName
 * @typedef {import('./kv.js').Sibling} Sibling
 * @typedef {import('./kv.js').ValueForm} ValueForm
 * @typedef {{ name: KeyName, context: ?string, expires?: number,
 *   does: (label: string, act: () => Promise<unknown>, more?: object) => HTMLElement | false }} View
 */

const HEX_BYTES_MAX = 1024;
const KEEP_TTL = { ...TTL_FIELD, placeholder: 'Keep the current expiry' };

/** @param {Uint8Array} data */
const hex = (data) => [...data.subarray(0, HEX_BYTES_MAX)].map((byte) => byte.toString(16).padStart(2, '0')).join(' ');

/** @type {(view: View, sibling: Sibling, place: number, siblings: number) => HTMLElement} */
function siblingCard({ name, context, does }, sibling, place, siblings) {
  const data = bytesOf(sibling.value);
  const text = textOf(data);
  const edit = () => ask({
    title: siblings > 1 ? 'Resolve siblings' : 'Edit value', action: 'Save', fields: valueFields(sibling),
    text: siblings > 1 && `The value that you save replaces all ${siblings} siblings.`,
    line: (/** @type {ValueForm} */ form) => putLine(name, form, context), run: (/** @type {ValueForm} */ form) => put(name, form, context),
  });
  const download = () => {
    const url = URL.createObjectURL(new Blob([data], { type: 'application/octet-stream' }));
    saveAs(url, name.key);
    URL.revokeObjectURL(url);
  };
  const controls = [button('Download', download), does(siblings > 1 ? 'Resolve with this value' : 'Edit', edit)];
  return card(siblings > 1 ? `Sibling ${place + 1}` : 'Value', { controls },
    facts({ Type: sibling.type, Size: bytes(sibling.bytes), 'Content type': sibling.content_type, Written: writtenAt(sibling.stamp), Expires: expiry(sibling.expires) }),
    data.length ? h('pre.policy.value', { tabindex: 0, role: 'group', 'aria-label': `Value ${place + 1}` }, text ?? hex(data)) : note('The value is empty.'),
    text === null && note(`The value is binary, and is shown in hexadecimal${data.length > HEX_BYTES_MAX ? ` up to ${bytes(HEX_BYTES_MAX)}` : ''}.`));
}

/** @type {(view: View, value: number | bigint) => HTMLElement} */
function counterCard({ name, expires, does }, value) {
  const change = () => ask({
    title: 'Change counter', action: 'Apply',
    fields: [{ label: 'Amount to add', name: 'amount', value: '1', required: true, help: 'A negative amount subtracts. Use 0 to change only the expiry.' }, KEEP_TTL],
    line: (/** @type {any} */ { amount, ttl }) => sh`quorate kv increment ${name.bucket} ${name.key} ${amount} ${[ttl && ['--ttl', ttl]]}`,
    run: (/** @type {any} */ { amount, ttl }) => kv('POST', { ...name, body: increment(amount), headers: { 'x-quorate-ttl': ttl } }),
  });
  return card('Counter', { controls: does('Change', change) }, facts({ Value: h('strong', null, count(value)), Expires: expiry(expires) }));
}

/** @type {(view: View, members: string[]) => HTMLElement} */
function setCard({ name, expires, does }, members) {
  const add = () => ask({
    title: 'Add members', action: 'Add', fields: [{ label: 'Members, one per line', name: 'added', type: 'textarea', rows: 6, required: true }, KEEP_TTL],
    line: (/** @type {any} */ { added, ttl }) => sh`quorate kv add ${[ttl && ['--ttl', ttl], '--', name.bucket, name.key, linesOf(added)]}`,
    run: (/** @type {any} */ { added, ttl }) => kv('POST', { ...name, body: JSON.stringify({ add: linesOf(added) }), headers: { 'x-quorate-ttl': ttl } }),
  });
  /** @param {string} member */
  const remove = (member) => ask({
    title: 'Remove member', action: 'Remove', isDangerous: true, text: h('ul.names', null, h('li', null, member)),
    line: () => sh`quorate kv remove ${name.bucket} ${name.key} ${member}`, run: () => kv('POST', { ...name, body: JSON.stringify({ remove: [member] }) }),
  });
  return card('Set', { controls: does('Add members', add) }, facts({ Size: counted(members.length, 'member'), Expires: expiry(expires) }),
    members.length > 0 && table('Members', [
      { title: 'Member', kind: 'prose', cell: (/** @type {string} */ it) => it },
      { kind: 'number', cell: (/** @type {string} */ it) => actions(does('Remove', () => remove(it), { class: 'quiet', 'aria-label': `Remove ${it}` })) },
    ], members));
}

/** @type {(view: View, document: any) => unknown} */
function content(view, document) {
  if (!document) return card(null, {}, empty('This key does not exist.', note('It may have expired or been deleted.')));
  if (document.type) return (document.type === 'counter' ? counterCard : setCard)(view, document.value);
  /** @type {Sibling[]} */
  const siblings = document.siblings;
  return [siblings.length > 1 && h('p.notice.warn', null, `This key has ${siblings.length} values that were written concurrently. To resolve them, choose one and merge the others into it.`),
    siblings.map((it, place) => siblingCard(view, it, place, siblings.length))];
}

/** @param {any} page */
export async function show(page) {
  const { bucket: bucketName, key } = page.parameters;
  if (!key) throw new Error('the URL does not specify a key');
  const name = { bucket: bucketName, key };
  const [bucket, reply] = await Promise.all([loadBucket(bucketName), read(name)]);
  const [context, folder] = [contextOf(reply), key.slice(0, key.lastIndexOf('/') + 1)];
  /** @type {View} */
  const view = {
    name, context, expires: Number(reply.headers.get('x-quorate-expires')),
    does: (label, act, more) => mayUseValues(bucket, 'write') && button(label, async () => (await act()) && page.reload(), more),
  };
  const remove = async () => {
    if (await askToDeleteKey(name, context)) location.hash = backTo(to('values', { bucket: bucketName, prefix: folder }));
  };
  page.title(key);
  fill(page.root, crumbsTo('values', bucketName, key),
    heading(key.slice(folder.length) || key, button('Refresh', page.reload), reply.document && mayUseValues(bucket, 'write') && button('Delete', remove)),
    content(view, reply.document), command(sh`quorate kv get ${bucketName} ${key}`));
}
