// Bucket replication: the form for its rules, and the status that operators see above the form.

import { admin, session } from './api.js';
import { CLASSES } from './bucket.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { counted, NONE, span } from './format.js';
import { actions, badge, button, card, note, table } from './widgets.js';

/**
 * @typedef {{ name: string }} Bucket
 * @typedef {{ scanned: number }} Backfill
 * @typedef {{ target: string, mode?: string, rules: number, pending: number, lag_seconds: number, last_error?: string, erasable?: string, backfill?: Backfill, condition: string }} State
 * @typedef {{ key: string, version_id?: string, kind: string }} Difference
 * @typedef {{ healed: number, versions: { key: string, version_id?: string, side: string }[], error?: string }} DataCheck
 * @typedef {{ target: string, source_objects: number, differing: number, pending: number, queued: number, differences: Difference[], data?: ?DataCheck, error?: string, objects_only: boolean }} Comparison
 */

const POLL_MILLISECONDS = 500;
const SWITCH = [{ value: '', label: 'not set' }, 'Enabled', 'Disabled'];
/** @type {Record<string, string | undefined>} */
const TONES = { caught_up: 'good', replicating: 'info', backfilling: 'info', failing: 'bad', damaged: 'bad', differs: 'bad', incomplete: 'warn', objects_only: 'warn', unknown: 'warn' };

/** @param {State} state */
function stateBadge({ condition, backfill }) {
  return badge(condition.replace('_', ' ') + (backfill ? `: ${counted(backfill.scanned, 'version')} scanned` : ''), TONES[condition]);
}

export const DEEP_FIELD = { label: 'Read all data on both sides', name: 'deep', type: 'checkbox' };

/** @type {(repair: boolean, deep: boolean) => string[]} */
export const verifyFlags = (repair, deep) => [repair ? ['--repair'] : [], deep ? ['--deep'] : []].flat();

/** @param {Comparison} comparison */
function findings({ target, source_objects: compared, differing, pending, queued, differences, data, error, objects_only: isObjectsOnly }) {
  if (error && !isObjectsOnly) return note(`The comparison with ${target} failed: ${error}`);
  const damaged = (data?.versions ?? []).map((it) => ({ ...it, kind: `damaged at the ${it.side}` }));
  return [
    note(`${target}: ${counted(differing, 'difference')} in ${counted(compared, 'object')}.`, pending > 0 && ` ${counted(pending, 'change')} still pending.`,
      queued > 0 && ` ${counted(queued, 'object')} queued for replication.`),
    error && note(`${target}: ${error}.`),
    Boolean(data?.healed) && note(`${counted(data?.healed ?? 0, 'version')} healed.`),
    data?.error && note(`Healing failed: ${data.error}`),
    differing > 0 && table(`Differences at ${target}`, [
      { title: 'Key', kind: 'name', cell: (/** @type {Difference} */ it) => it.key },
      { title: 'Version', cell: (/** @type {Difference} */ it) => it.version_id ?? NONE },
      { title: 'Difference', cell: (/** @type {Difference} */ it) => it.kind },
    ], [...differences, ...damaged]),
  ];
}

/** @param {Bucket} bucket */
async function verify({ name }) {
  const path = `buckets/${name}/replication/verify`;
  // The dialog has no type annotations, so its inferred options are too narrow.
  const done = await ask(/** @type {any} */ ({
    title: `Verify ${name}`, action: 'Verify', text: 'The verification lists the bucket and each of its destinations. It deletes nothing.',
    fields: [{ label: 'Queue missing and different objects, and heal unreadable data', name: 'repair', type: 'checkbox' }, DEEP_FIELD],
    line: (/** @type {{ repair: boolean, deep: boolean }} */ { repair, deep }) => sh`quorate replication verify ${name} ${verifyFlags(repair, deep)}`,
    run: async (/** @type {{ repair: boolean, deep: boolean }} */ { repair, deep }, /** @type {unknown} */ _progress, /** @type {AbortSignal} */ signal) => {
      let report = await admin('POST', path, { repair: Boolean(repair), deep: Boolean(deep) }, signal);
      while (report.running) {
        await new Promise((resolve) => { setTimeout(resolve, POLL_MILLISECONDS); });
        report = await admin('GET', path, undefined, signal);
      }
      return report;
    },
  }));
  if (done) await tell(`Verification of ${name}`, done.result.targets.map(findings));
}

/** @param {Bucket} bucket */
const resync = ({ name }) => ask(/** @type {any} */ ({
  title: `Resync ${name}`, action: 'Resync', text: 'A resync queues every object that the rules select, including objects that are older than the rules.',
  line: () => sh`quorate replication resync ${name}`,
  run: () => admin('POST', `buckets/${name}/replication/resync`, {}),
}));

/**
 * Returns the card with the state of each destination, or null if there is nothing to show.
 * @param {Bucket} bucket
 * @param {() => void} reload
 */
async function status(bucket, reload) {
  if (!(/** @type {{ is_operator?: boolean }} */ (session)).is_operator) return null;
  /** @type {State[]} */
  const states = (await admin('GET', `buckets/${bucket.name}/replication`)).replications;
  if (!states.length) return null;
  return card('Replication status', /** @type {any} */ ({ line: sh`quorate replication status ${bucket.name}` }), table('Destinations', [
    { title: 'Target', kind: 'name', cell: (/** @type {State} */ it) => it.target },
    { title: 'State', cell: stateBadge },
    { title: 'Mode', cell: (/** @type {State} */ it) => it.mode ?? NONE },
    { title: 'Pending', kind: 'number', cell: (/** @type {State} */ it) => String(it.pending) },
    { title: 'Lag', kind: 'number', cell: (/** @type {State} */ it) => span(it.lag_seconds) },
  ], states), states.map((it) => it.last_error && note(`${it.target}${it.condition === 'failing' ? ' failed and will be retried' : ''}: ${it.last_error}`)),
  states.map((it) => it.erasable && note(`An attacker could erase the replica at ${it.target}: ${it.erasable}`)),
  actions(button('Refresh', reload), button('Verify', () => verify(bucket).then(reload)), button('Resync', () => resync(bucket).then(reload))));
}

const DISCARDED = 'Changes that are still pending for a destination are discarded when its last rule is removed.';

/**
 * @typedef {{ Rules?: { Destination?: { Bucket?: string } }[] }} Rules
 * @param {?Rules} document
 */
const destinations = (document) => (document?.Rules ?? []).map((it) => it.Destination?.Bucket);

/** The editor for the replication rules of a bucket, in the form that `documents.js` describes. */
export const replicationSetting = {
  title: 'Replication', status,
  about: 'Replication copies objects to a bucket at another S3 endpoint. The destination is the ARN of a target that an operator has added.',
  blank: () => ({ Role: '' }),
  removalWarning: DISCARDED,
  /** @param {Bucket} bucket @param {Rules} wanted @param {?Rules} stored */
  warning: (bucket, wanted, stored) => destinations(stored).some((it) => !destinations(wanted).includes(it)) && DISCARDED,
  each: { list: 'Rules', noun: 'rule', fresh: () => ({ Status: 'Enabled', Filter: {}, DeleteMarkerReplication: { Status: 'Enabled' } }) },
  /** @param {{ Filter?: { And?: object }, Prefix?: string }} rule */
  fields: (rule) => [
    { label: 'Rule name', path: 'ID' }, { label: 'Status', path: 'Status', options: ['Enabled', 'Disabled'] },
    { label: 'Destination ARN', path: 'Destination.Bucket', placeholder: 'arn:aws:s3:::target' },
    { label: 'Prefix', path: !rule.Filter ? 'Prefix' : rule.Filter.And ? 'Filter.And.Prefix' : 'Filter.Prefix', kind: 'verbatim' },
    { label: 'Priority', path: 'Priority', kind: 'number' },
    { label: 'Storage class of replicas', path: 'Destination.StorageClass', options: [{ value: '', label: 'not set' }, ...CLASSES] },
    { label: 'Replicate existing objects', path: 'ExistingObjectReplication.Status', options: SWITCH },
    { label: 'Replicate delete markers', path: 'DeleteMarkerReplication.Status', options: SWITCH },
    { label: 'Replicate deletions of versions', path: 'DeleteReplication.Status', options: SWITCH }],
};
