// The progress of a migration, and the reasons that block it.

import { admin } from './api.js';
import { update } from './dom.js';
import { NONE, bytes, count, span } from './format.js';
import { badge, card, facts, note, table } from './widgets.js';

/**
 * @typedef {{ name: string, state: string, total_keys: ?number, total_bytes: ?number, done_keys: number, done_bytes: number, verified_versions: number, problems: Record<string, string>[], error: ?string }} Bucket
 * @typedef {{ source: string, state: string, remaining_bytes: number, remaining_seconds: ?number, buckets: Bucket[], changed?: string[], error: ?string }} Migration
 */

/** @type {Record<string, string>} */
export const TONES = { ready: 'good', finished: 'good', copying: 'info', comparing: 'info', blocked: 'bad', cancelled: 'warn' };

/** @type {(size: number, seconds: ?number) => string} */
export const remaining = (size, seconds) => bytes(size) + (seconds ? `, about ${span(seconds)}` : '');

/** @type {{ title: string, kind?: string, cell: (it: Bucket) => any }[]} */
const COLUMNS = [
  { title: 'Bucket', kind: 'name', cell: (it) => it.name },
  { title: 'State', cell: (it) => badge(it.state, TONES[it.state]) },
  { title: 'Keys', cell: (it) => (it.total_keys == null ? NONE : `${count(it.done_keys)} of ${count(it.total_keys)}`) },
  { title: 'Size', cell: (it) => (it.total_bytes == null ? NONE : `${bytes(it.done_bytes)} of ${bytes(it.total_bytes)}`) },
  { title: 'Verified versions', cell: (it) => count(it.verified_versions) },
];

/** @param {Migration} migration */
function details({ source, state, remaining_bytes: left, remaining_seconds: seconds, buckets, changed, error }) {
  return [
    facts({
      Source: source,
      State: badge(state, TONES[state]),
      Remaining: remaining(left, seconds),
    }),
    state === 'ready' && note('Both sides are equal. Run "quorate migrate finish" when you no longer need a way back.'),
    changed?.map((it) => note(`The source has changed ${it}.`)),
    error && note(`The old files cannot be removed: ${error}`),
    table('Migrated buckets', COLUMNS, buckets),
    buckets.map((it) => it.error && note(`${it.name}: ${it.error}`)),
    buckets.flatMap((it) => it.problems.map(({ key, reason }) => note(`${it.name}/${key}: ${reason}`))),
  ];
}

/**
 * Shows the card of the migration in `element`, until the migration has finished.
 * @param {HTMLElement} element
 */
export async function drawMigration(element) {
  const { migration } = await admin('GET', 'migration').catch(() => ({ migration: null }));
  const shown = migration?.state === 'finished' ? null : migration;
  update(element, shown && card('Migration', /** @type {any} */ ({ line: 'quorate migrate status' }), details(shown)));
  element.hidden = !shown;
}
