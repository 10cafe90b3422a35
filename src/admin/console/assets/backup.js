// The state of the cluster's backup and restores.

import { admin } from './api.js';
import { update } from './dom.js';
import { NONE, bytes, counted, span } from './format.js';
import { badge, card, facts, note, table } from './widgets.js';

/**
 * @typedef {{ bucket: string, copy?: string, state: string, pending: number, problem?: string }} Copy
 * @typedef {{ destination?: string, chosen?: string[], buckets: Copy[], restores: any[], erasable?: string, saved_unix_ms?: number, settings_problem?: string, last_test?: any, last_pass_unix_ms?: number }} Backup
 */

/** @type {Record<string, string>} */
const TONES = { complete: 'good', following: 'good', copying: 'info', failing: 'bad' };

/** @type {{ title: string, kind?: string, cell: (it: Copy) => any }[]} */
const COLUMNS = [
  { title: 'Bucket', kind: 'name', cell: (it) => it.bucket },
  { title: 'State', cell: (it) => badge(it.state, TONES[it.state]) },
  { title: 'Pending', cell: (it) => `${it.pending}` },
  { title: 'Copy', cell: (it) => it.copy ?? NONE },
];

/** @param {number} [time] */
const age = (time) => (time ? `${span(Math.max(1, Math.round((Date.now() - time) / 1000)))} ago` : 'never');

/** @param {Backup} backup */
function details({ destination, chosen, buckets, erasable, saved_unix_ms: saved, settings_problem: problem, last_test: test, last_pass_unix_ms: passed }) {
  return [
    facts({
      Destination: destination,
      Covers: chosen ? counted(chosen.length, 'chosen bucket') : 'all buckets',
      Saved: age(saved),
      'Test passed': age(passed),
      'Last test read': test && `${test.is_full ? 'all' : 'a sample of'} ${counted(test.items, 'item')}, ${bytes(test.bytes)}`,
    }),
    test?.failure && note(`The test failed ${age(test.finished_unix_ms)}: ${test.failure}`),
    problem && note(`The backup fails: ${problem}`),
    erasable && note(`This cluster can erase the archive, because ${erasable}.`),
    table('Copies', COLUMNS, buckets),
    buckets.map((it) => it.problem && note(`${it.bucket}: ${it.problem}`)),
  ];
}

/** @param {HTMLElement} element */
export async function drawBackup(element) {
  /** @type {?Backup} */
  const backup = await admin('GET', 'backup', undefined, undefined).catch(() => null);
  const restores = (backup?.restores ?? []).filter((it) => it.state !== 'finished');
  element.hidden = !backup?.destination && !restores.length;
  const notes = restores.map((it) => note(`Restoring ${it.bucket}: ${counted(it.copied, 'item')}. ${it.problem ?? ''}`));
  update(element, backup && !element.hidden && card('Backup', { line: 'quorate backup status' }, [backup.destination && details(backup), notes]));
}
