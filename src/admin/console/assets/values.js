// The key-value entries of a bucket, one page of one prefix at a time, and the dialogs that create them.

import { bucketHeading, crumbs, loadBucket, mayUseValues } from './bucket.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes, span } from './format.js';
import { TTL_FIELD, askToDeleteKey, askToDeletePrefix, contextOf, increment, kv, linesOf, put, putLine, read, secondsUntil, valueFields, writtenAt } from './kv.js';
import { recallPlace, rememberPlace, to } from './routes.js';
import { actions, badge, button, card, command, empty, menuButton, note, pager, problem, table } from './widgets.js';

/**
 * @typedef {{ key: string, prefix?: string, siblings: number, bytes: number, stamp: string, expires?: number, type?: string }} Entry
 * @typedef {import('./kv.js').KeyName} KeyName
 * @typedef {{ fields: object[], line: (name: KeyName, form: any) => string,
 *   run: (name: KeyName, form: any, context: ?string) => Promise<unknown> }} Creation
 */

const PAGE_KEYS = 100;
const TYPING_MS = 200;

/** @type {(name: KeyName, body: string, ttl: string) => Promise<unknown>} */
const post = (name, body, ttl) => kv('POST', { ...name, body, headers: { 'x-quorate-ttl': ttl } });

/** @type {Record<string, Creation>} */
const CREATIONS = {
  value: { fields: [], line: (name, form) => putLine(name, form, null), run: put },
  counter: {
    fields: [{ label: 'Initial value', name: 'amount', value: '0', required: true }, TTL_FIELD],
    line: ({ bucket, key }, { amount, ttl }) => sh`quorate kv increment ${bucket} ${key} ${amount} ${[ttl && ['--ttl', ttl]]}`,
    run: (name, { amount, ttl }) => post(name, increment(amount), ttl),
  },
  set: {
    fields: [{ label: 'Members, one per line', name: 'members', type: 'textarea', rows: 6, required: true }, TTL_FIELD],
    line: ({ bucket, key }, { members, ttl }) => sh`quorate kv add ${[ttl && ['--ttl', ttl], '--', bucket, key, linesOf(members)]}`,
    run: (name, { members, ttl }) => post(name, JSON.stringify({ add: linesOf(members) }), ttl),
  },
};

/** @type {(bucket: string, prefix: string, type: string) => Promise<void>} */
async function create(bucket, prefix, type) {
  const { fields, line, run } = CREATIONS[type];
  const made = await ask({
    title: `Create ${type}`, action: 'Create',
    fields: [{ label: 'Key', name: 'key', value: prefix, required: true }, ...(type === 'value' ? valueFields() : fields)],
    line: (/** @type {any} */ form) => line({ bucket, key: form.key || 'KEY' }, form),
    run: async (/** @type {any} */ form) => {
      const name = { bucket, key: form.key };
      const found = await read(name);
      if (found.status !== 404) throw new Error(`the key '${form.key}' already exists; open it to change it`);
      await run(name, form, contextOf(found));
      return name;
    },
  });
  if (made) location.hash = to('value', made.result);
}

/** @type {(bucket: any, prefix: string, entries: Entry[], changed: () => unknown) => HTMLElement} */
function entryTable(bucket, prefix, entries, changed) {
  /** @param {Entry} entry */
  const link = (entry) => (entry.prefix ? h('a.folder', { href: to('values', { bucket: bucket.name, prefix: entry.prefix }) }, entry.prefix.slice(prefix.length))
    : [h('a.file', { href: to('value', { bucket: bucket.name, key: entry.key }) }, entry.key.slice(prefix.length) || entry.key), ' ',
      entry.type ? badge(entry.type, 'info') : entry.siblings > 1 && badge(`${entry.siblings} siblings`, 'warn')]);
  /** @param {Entry} entry */
  const remove = (entry) => (entry.prefix ? askToDeletePrefix(bucket.name, entry.prefix) : askToDeleteKey({ bucket: bucket.name, key: entry.key })).then(changed);
  /** @type {{ title?: string, kind: string, cell: (entry: Entry) => unknown }[]} */
  const columns = [
    { title: 'Key', kind: 'long', cell: link },
    { title: 'Size', kind: 'number', cell: (it) => !it.prefix && bytes(it.bytes) },
    { title: 'Expires', kind: 'wide-only', cell: (it) => it.expires && `in ${span(secondsUntil(it.expires))}` },
    { title: 'Written', kind: 'number wide-only', cell: (it) => it.stamp && writtenAt(it.stamp) },
    { kind: 'row-menu', cell: (it) => mayUseValues(bucket, 'write') && menuButton(`Actions for ${it.prefix ?? it.key}`, () => [['Delete', () => remove(it)]]) },
  ];
  return table('Keys', columns, entries);
}

/** @param {any} page */
export async function show(page) {
  const { prefix = '' } = page.parameters;
  const bucket = await loadBucket(page.parameters.bucket);
  let [find, trail, request, timer] = [page.parameters.find ?? '', recallPlace(page, 'value'), new AbortController(), 0];
  const remember = () => page.signal.aborted || rememberPlace('values', { bucket: bucket.name, prefix, find }, trail);
  const listing = h('div.stack.tight', { onclick: remember });
  let partial = false;
  const loadReachable = () => {
    partial = true;
    return load([null]);
  };
  /** @param {(?string)[]} wanted */
  const load = async (wanted) => {
    request.abort();
    const { signal } = (request = new AbortController());
    try {
      const { headers, document: { entries, next } } = await kv('GET', { bucket: bucket.name, query: { prefix: prefix + find, delimiter: '/', limit: PAGE_KEYS, token: wanted.at(-1), partial, level: partial && 'eventual' }, signal });
      trail = wanted;
      remember();
      const hasGaps = headers.has('x-quorate-partial');
      const nothing = next || trail.length > 1 || hasGaps ? empty('No keys on this page.') : prefix + find ? empty('No keys match this prefix.')
        : empty('This bucket has no key-value entries.', note('Applications write them through the key-value API. They are separate from objects.'));
      fill(listing, hasGaps && note('Some replicas are down, so this list may lack keys.'), entries.length ? entryTable(bucket, prefix, entries, () => load(trail)) : nothing, pager(trail, next, load),
        command(prefix + find ? sh`quorate kv list ${bucket.name} --prefix ${prefix + find} --delimiter /` : sh`quorate kv list ${bucket.name} --delimiter /`));
    } catch (error) {
      if (!signal.aborted) fill(listing, problem(error), actions(button('Try again', () => load(wanted)),
        !partial && bucket.kv !== 'strong' && button('List the reachable keys', loadReachable)));
    }
  };
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    clearTimeout(timer);
    find = target.value;
    timer = window.setTimeout(() => load([null]), TYPING_MS);
  };
  const creations = ['counter', 'set', 'value'].map((type) => button(`Create ${type}`, () => create(bucket.name, prefix, type), { class: type === 'value' && 'primary' }));
  const search = h('input', { type: 'search', 'aria-label': 'Find keys by prefix', placeholder: 'Find keys by prefix', value: find, oninput });
  fill(page.root, bucketHeading(bucket, 'values', mayUseValues(bucket, 'write') && creations), card(null, {}, crumbs(bucket.name, prefix, {}, 'values'),
    h('div.toolbar', null, search, h('span.note', null, `Mode: ${bucket.kv}`), button('Refresh', () => load(trail))), listing));
  await load(trail);
}
