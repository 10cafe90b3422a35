// The cards of the Sites page that show each bucket's home, copies and lag, and the conflicts after a failover.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { h } from './dom.js';
import { NONE, bytes, count, counted, moment, span } from './format.js';
import { DEEP_FIELD, verifyFlags } from './replication.js';
import { actions, badge, card, note, table } from './widgets.js';

/**
 * @typedef {{ site: string, state: 'filling' | 'ready' | 'failed' | 'removing', pending: number | null, pending_to_home: number | null,
 *   lag_ms: number | null, error: string | null, agreed_unix_ms: number | null, differences: number, condition: keyof typeof TONES }} Copy
 * @typedef {{ bucket: string, home: string, term: number, mode: string, stale_reads: boolean, frozen: { to: string } | null,
 *   copies: Copy[] }} Placement
 * @typedef {{ site: string, bucket: string, key: string, kind: string, written_unix_ms: number, size: number }} Conflict
 * @typedef {(label: string, action: () => Promise<unknown>, more?: object) => Element} ActionButton
 * @typedef {Record<string, any>} Values The contents of a form.
 */

const TONES = { filling: 'info', ready: 'good', failed: 'bad', removing: 'warn', behind: 'warn', unknown: 'warn', differs: 'bad', damaged: 'bad' };

/** @type {(placement: Placement, action: string) => string} */
const path = ({ bucket }, action) => `buckets/${encodeURIComponent(bucket)}/${action}`;

/**
 * Repeats a request until its operation has finished, and shows its phase meanwhile.
 * @param {string} target
 * @param {object} body
 * @param {Element} progress
 * @param {AbortSignal} signal
 */
async function untilFinished(target, body, progress, signal) {
  for (;;) {
    const report = await admin('POST', target, body, signal);
    if (report.finished) return report;
    progress.replaceChildren(note(report.phase));
  }
}

/** @param {Values} values */
const copiesOf = (values) => String(values.copies ?? '').split(',').map((site) => site.trim()).filter(Boolean);

/** @param {Placement} placement */
const configure = (placement) => ask({
  title: `Sites of ${placement.bucket}`,
  text: 'A new copy is filled in the background. A site that you remove from the list deletes its copy.',
  fields: [
    { label: 'Sites with a copy', name: 'copies', help: 'Separate the names with commas.',
      value: placement.copies.filter((it) => it.state !== 'removing').map((it) => it.site).join(', ') },
    { label: 'Mode', name: 'mode', value: placement.mode,
      options: [{ value: 'follow', label: 'follow: only the home accepts writes' }, { value: 'active', label: 'active: every copy accepts writes' }] },
    { label: 'Copies serve stale reads', name: 'stale', type: 'checkbox', value: placement.stale_reads },
  ],
  isDangerous: false,
  action: 'Save',
  /** @param {Values} values */
  line: (values) => sh`quorate bucket set ${placement.bucket} --copies ${copiesOf(values).join(',') || 'none'} --mode ${values.mode} --stale-reads ${String(Boolean(values.stale))}`,
  /** @param {Values} values */
  run: (values) => admin('PATCH', path(placement, 'placement'), { copies: copiesOf(values), mode: values.mode, stale_reads: Boolean(values.stale) }),
});

/**
 * @param {Placement} placement
 * @param {string[]} sites
 */
const changeHome = (placement, sites) => ask({
  title: `Change the home of ${placement.bucket}`,
  text: 'Writes pause briefly, and no write is lost. The operation continues if you close this dialog.',
  fields: [
    { label: 'New home', name: 'to', options: sites.filter((site) => site !== placement.home) },
    { label: 'Former home', name: 'action', value: placement.copies.length ? 'switch' : 'move',
      options: [{ value: 'switch', label: 'Keeps a copy (the new home must have one)' }, { value: 'move', label: 'Deletes its data' }] },
  ],
  isDangerous: false,
  action: 'Change home',
  /** @param {Values} values */
  line: ({ to, action }) => (action === 'move' ? sh`quorate bucket move ${placement.bucket} --to ${to}` : sh`quorate site switch ${placement.bucket} --to ${to}`),
  /** @type {(values: Values, progress: Element, signal: AbortSignal) => Promise<unknown>} */
  run: ({ to, action }, progress, signal) => untilFinished(path(placement, action), { to }, progress, signal),
});

/** @param {Placement} placement */
const verify = (placement) => ask({
  title: `Compare the copies of ${placement.bucket}`,
  text: 'Each site reads the metadata of all objects in the bucket, and looks their data up on its disks.',
  fields: [{ label: 'Send missing versions and heal unreadable data', name: 'repair', type: 'checkbox' }, DEEP_FIELD],
  isDangerous: false,
  action: 'Compare',
  /** @param {Values} values */
  line: ({ repair, deep }) => sh`quorate site verify ${placement.bucket} ${verifyFlags(repair, deep)}`,
  /** @type {(values: Values, progress: Element, signal: AbortSignal) => Promise<unknown>} */
  run: ({ repair, deep }, progress, signal) => untilFinished(path(placement, 'placement/verify'), { repair: Boolean(repair), deep: Boolean(deep) }, progress, signal),
});

/** @param {Copy} copy */
function describeCopy(copy) {
  const agreement = copy.agreed_unix_ms ? `agreed as of ${moment(copy.agreed_unix_ms)}` : 'not compared yet';
  return h('div', null, copy.site, ' ', badge(copy.condition, TONES[copy.condition]), ' ',
    copy.differences ? badge(counted(copy.differences, 'difference'), 'bad') : agreement, copy.error && note(copy.error));
}

/** @type {(placement: Placement, describe: (copy: Copy) => string) => unknown} */
const perCopy = ({ copies }, describe) => (copies.length ? copies.map((copy) => h('div', null, describe(copy))) : NONE);

/**
 * @param {Placement[]} placements
 * @param {string[]} sites
 * @param {ActionButton} does
 */
export function placementsCard(placements, sites, does) {
  const quiet = { class: 'quiet' };
  /** @type {{ title?: string, kind?: string, cell: (placement: Placement) => unknown }[]} */
  const columns = [
    { title: 'Bucket', kind: 'name', cell: (it) => it.bucket },
    { title: 'Home', cell: (it) => [it.home, ' ', it.frozen && badge(`switching to ${it.frozen.to}`, 'warn')] },
    { title: 'Mode', cell: (it) => it.mode },
    { title: 'Copies', kind: 'prose', cell: (it) => (it.copies.length ? it.copies.map(describeCopy) : NONE) },
    { title: 'Pending', kind: 'number', cell: (it) => perCopy(it, (copy) => count(copy.pending == null ? null : copy.pending + (copy.pending_to_home ?? 0))) },
    { title: 'Lag', kind: 'number', cell: (it) => perCopy(it, (copy) => span(copy.lag_ms == null ? null : copy.lag_ms / 1000)) },
    { kind: 'offers', cell: (it) => actions(does('Copies', () => configure(it), quiet), does('Change home', () => changeHome(it, sites), quiet),
      it.copies.some((copy) => copy.state === 'ready') && does('Compare', () => verify(it), quiet)) },
  ];
  return placements.length > 0 && card('Buckets', { line: 'quorate site buckets' }, table('Buckets', columns, placements));
}

/** @param {Conflict[]} conflicts */
export function conflictsCard(conflicts) {
  /** @type {{ title: string, kind?: string, cell: (conflict: Conflict) => unknown }[]} */
  const columns = [
    { title: 'Bucket', kind: 'name', cell: (it) => it.bucket },
    { title: 'Key', kind: 'prose', cell: (it) => it.key },
    { title: 'Site', cell: (it) => it.site },
    { title: 'Write', cell: (it) => it.kind },
    { title: 'Time', cell: (it) => moment(it.written_unix_ms) },
    { title: 'Size', kind: 'number', cell: (it) => bytes(it.size) },
  ];
  return conflicts.length > 0 && card('Conflicts', { line: 'quorate site conflicts' }, table('Conflicts', columns, conflicts),
    note('These writes of a failed site lost to writes after the failover. Their data is in the bucket quorate-conflicts-SITE.'));
}
