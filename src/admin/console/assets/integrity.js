// The Integrity page: counts of degraded, unreadable and lost objects, their names, and recorded data loss.

import { admin } from './api.js';
import { ask } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE, bytes, count, counted, moment } from './format.js';
import { to } from './routes.js';
import { badge, button, card, heading, note, problem, table } from './widgets.js';

/**
 * @typedef {{ examined: number, degraded: number, unreadable: number, lost: number, unreadable_entries?: number,
 *   complete: boolean }} Counts
 * @typedef {{ bucket: string, key: string, version_id: string | null, size: number, state: State, part: Part,
 *   available: number, wanted: number }} ListedObject
 * @typedef {{ bucket: string, partitions: number[], lost_shards: number, shards: number,
 *   detected_unix_ms: number | null, lost_objects: number, acknowledged: boolean }} BucketLoss
 * @typedef {{ objects: ListedObject[], unreadable_entries?: Record<string, number>, skipped: { bucket: string }[],
 *   next: string | null }} Listing
 * @typedef {'degraded' | 'unreadable' | 'lost'} State
 * @typedef {'metadata' | 'replicas' | 'fragments'} Part
 */

const TONES = { degraded: 'warn', unreadable: 'bad', lost: 'bad' };
const PARTS = { metadata: 'metadata replica', replicas: 'replica', fragments: 'fragment' };
/** The page stops listing after this many objects. The command line has no limit. */
const LISTED_MAX = 1000;

const acknowledge = () => ask({
  title: 'Acknowledge data loss',
  text: 'This clears the health findings about lost data for the listed buckets. It does not restore or delete any data.',
  isDangerous: false,
  action: 'Acknowledge',
  line: () => 'quorate loss acknowledge',
  run: () => admin('POST', 'losses/acknowledge', {}),
});

/**
 * @param {Counts} counts
 * @param {(state: State) => void} list
 */
function countsCard(counts, list) {
  /** @type {State[]} */
  const states = ['degraded', 'unreadable', 'lost'];
  const controls = states.map((state) => button(`List ${state}`, () => list(state)));
  const entries = counts.unreadable_entries ?? 0;
  return card('Objects', { controls, line: 'quorate status' },
    h('p', null, states.map((state) => [badge(`${count(counts[state])} ${state}`, counts[state] ? TONES[state] : 'good'), ' ']),
      entries > 0 && badge(`${count(entries)} unreadable key-value ${entries === 1 ? 'entry' : 'entries'}`, 'bad')),
    note(`The last scans examined ${counted(counts.examined, 'object')}.`,
      !counts.complete && ' They did not cover every object, so these counts are lower bounds.'));
}

/**
 * @param {{ buckets: BucketLoss[], possible: { bucket: string, detected_unix_ms: number }[] }} report
 * @param {() => void} refresh
 */
function lossCard({ buckets: losses, possible }, refresh) {
  const isPending = possible.length > 0 || losses.some((loss) => !loss.acknowledged);
  const controls = isPending && button('Acknowledge', async () => (await acknowledge()) && refresh());
  /** @type {{ title: string, kind?: string, cell: (loss: BucketLoss) => unknown }[]} */
  const columns = [
    { title: 'Bucket', kind: 'name', cell: (it) => it.bucket },
    { title: 'Lost index shards', kind: 'number', cell: (it) => `${it.lost_shards} of ${it.shards}` },
    { title: 'Partitions', cell: (it) => it.partitions.join(' ') || NONE },
    { title: 'Lost objects', kind: 'number', cell: (it) => count(it.lost_objects) },
    { title: 'Detected', cell: (it) => (it.detected_unix_ms ? moment(it.detected_unix_ms) : NONE) },
    { title: 'Acknowledged', cell: (it) => (it.acknowledged ? 'yes' : 'no') },
  ];
  return card('Data loss', { controls, line: 'quorate loss list' },
    possible.map((it) => h('p.notice.warn', null, `Bucket ${it.bucket} may have lost writes from before `, moment(it.detected_unix_ms), '.')),
    losses.length ? table('Data loss', columns, losses) : !isPending && note('There is no unacknowledged data loss.'));
}

/**
 * @param {State} state
 * @param {Listing} listing
 */
function listingCard(state, { objects, unreadable_entries: entries = {}, skipped, next }) {
  /** @type {{ title: string, kind?: string, cell: (object: ListedObject) => unknown }[]} */
  const columns = [
    { title: 'Bucket', cell: (it) => h('a', { href: to('objects', { bucket: it.bucket }) }, it.bucket) },
    { title: 'Key', kind: 'name', cell: (it) => it.key },
    { title: 'Version', cell: (it) => it.version_id ?? NONE },
    { title: 'Size', kind: 'number', cell: (it) => bytes(it.size) },
    { title: 'State', cell: (it) => badge(it.state, TONES[it.state]) },
    { title: 'Available', cell: (it) => `${it.available} of ${counted(it.wanted, PARTS[it.part])}` },
  ];
  const title = `Objects that are ${state}${state === 'lost' ? '' : ' or worse'}`;
  return card(title, { line: `quorate object list --${state}` },
    objects.length ? h('div.limited', null, table(title, columns, objects)) : note(next ? 'Searching…' : 'No objects were found.'),
    next && objects.length >= LISTED_MAX && note('The list is truncated. Run the command below to list all objects.'),
    Object.entries(entries).map(([bucket, number]) =>
      h('p.notice.warn', null, `Unreadable key-value entries in ${bucket}: ${count(number)}`)),
    skipped.length > 0 && h('p.notice.warn', null, `${counted(skipped.length, 'index shard')} could not be examined.`));
}

/**
 * Fetches pages of the listing into `element`, until the listing ends, is long enough, or is aborted.
 * @param {State} state
 * @param {Element} element
 * @param {AbortSignal} signal
 */
async function listInto(state, element, signal) {
  /** @type {Listing} */
  const all = { objects: [], skipped: [], next: null };
  do {
    const query = new URLSearchParams({ state, ...(all.next && { cursor: all.next }) });
    const page = await admin('GET', `objects?${query}`, undefined, signal);
    all.objects.push(...page.objects);
    all.skipped.push(...page.skipped);
    all.unreadable_entries = page.unreadable_entries;
    all.next = page.next;
    update(element, listingCard(state, all));
  } while (all.next && all.objects.length < LISTED_MAX);
}

/** @param {{ root: Element, signal: AbortSignal, every: (ms: number, work: () => Promise<void>) => Promise<() => void> }} page */
export async function show(page) {
  const [summary, listing] = [h('div.stack'), h('div')];
  let current = new AbortController();
  page.signal.addEventListener('abort', () => current.abort());
  /** @param {State} state */
  const list = (state) => {
    current.abort();
    current = new AbortController();
    listInto(state, listing, current.signal).catch((error) => error.name === 'AbortError' || update(listing, problem(error)));
  };
  fill(page.root, heading('Integrity'), summary, listing);
  const refresh = await page.every(5000, async () => {
    const [status, losses] = await Promise.all([admin('GET', 'status'), admin('GET', 'losses')]);
    update(summary, status.objects && countsCard(status.objects, list), lossCard(losses, () => refresh()));
  });
}
