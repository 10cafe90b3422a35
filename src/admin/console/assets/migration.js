// The progress of a migration in the console, with the remaining time and the keys that block it.

import { admin } from './api.js';
import { update } from './dom.js';
import { NONE, bytes, count, span } from './format.js';
import { badge, card, facts, note, table } from './widgets.js';

/**
 * @typedef {{ key: string, reason: string }} Problem
 * @typedef {{ name: string, state: string, total_keys: ?number, total_bytes: ?number, done_keys: number, done_bytes: number, verified_versions: number, problems: Problem[], error: ?string }} Bucket
 * @typedef {{ source: string, state: string, remaining_bytes: number, remaining_seconds: ?number, buckets: Bucket[], error: ?string }} Migration
 */

/** @type {Record<string, string | undefined>} */
const TONES = { ready: 'good', finished: 'good', copying: 'info', comparing: 'info', blocked: 'bad' };

/** @param {Migration} migration */
function details({ source, state, remaining_bytes: left, remaining_seconds: seconds, buckets, error }) {
  return [
    facts({
      Source: source,
      State: badge(state, TONES[state]),
      Remaining: seconds == null ? bytes(left) : `${bytes(left)}, about ${span(Math.max(1, seconds))}`,
    }),
    state === 'ready' && note('Both sides are equal. Run "quorate migrate finish" when you no longer need a way back.'),
    error && note(`The old files cannot be removed: ${error}`),
    table('Migrated buckets', [
      { title: 'Bucket', kind: 'name', cell: (/** @type {Bucket} */ it) => it.name },
      { title: 'State', cell: (/** @type {Bucket} */ it) => badge(it.state, TONES[it.state]) },
      { title: 'Keys', cell: (/** @type {Bucket} */ it) => (it.total_keys == null ? NONE : `${count(it.done_keys)} of ${count(it.total_keys)}`) },
      { title: 'Size', cell: (/** @type {Bucket} */ it) => (it.total_bytes == null ? NONE : `${bytes(it.done_bytes)} of ${bytes(it.total_bytes)}`) },
      { title: 'Verified versions', cell: (/** @type {Bucket} */ it) => count(it.verified_versions) },
    ], buckets),
    buckets.map((it) => it.error && note(`${it.name}: ${it.error}`)),
    buckets.flatMap((it) => it.problems.map(({ key, reason }) => note(`${it.name}/${key}: ${reason}`))),
  ];
}

/**
 * Shows the card of the migration in `element`, until the migration has finished.
 * @param {HTMLElement} element
 */
export async function drawMigration(element) {
  /** @type {{ migration: ?Migration }} */
  const { migration } = await admin('GET', 'migration', undefined, undefined).catch(() => ({ migration: null }));
  const shown = migration?.state === 'finished' ? null : migration;
  update(element, shown && card('Migration', /** @type {any} */ ({ line: 'quorate migrate status' }), details(shown)));
  element.hidden = !shown;
}
