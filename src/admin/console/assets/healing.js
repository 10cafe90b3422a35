// Self-healing in the console: the badges and notices for members that are out or in maintenance, and the dialogs that
// start and end a maintenance period.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { h } from './dom.js';
import { span } from './format.js';
import { badge } from './widgets.js';

/**
 * @typedef {{ name: string, node_id: string }} Member
 * @typedef {Member & { liveness: string, out_since_unix_ms: ?number, maintenance_seconds: ?number,
 *   explanation: ?string, is_blocked: boolean }} HealingState
 */

const PERIODS = [
  { value: '1', label: '1 hour' }, { value: '2', label: '2 hours' }, { value: '8', label: '8 hours' },
  { value: '24', label: '1 day' }, { value: '168', label: '1 week' },
];

/** @type {(member: Member, seconds: number) => Promise<unknown>} */
const setMaintenance = (member, seconds) => admin('POST', `nodes/${member.node_id}/maintenance`, { seconds }, undefined);

/** Returns the self-healing state of each member by node ID. The map is empty if the state is unavailable. */
export async function healingStates() {
  /** @type {{ members: HealingState[] }} */
  const { members } = await admin('GET', 'nodes', undefined, undefined).catch(() => ({ members: [] }));
  return new Map(members.map((it) => [it.node_id, it]));
}

/** @param {HealingState} [state] */
export const isOut = (state) => state?.out_since_unix_ms != null;

/** @param {HealingState} [state] */
export const isInMaintenance = (state) => state?.maintenance_seconds != null;

/** @param {HealingState} [state] */
export const healingBadges = (state) => [isOut(state) && badge('out', 'warn'),
  isInMaintenance(state) && badge(`maintenance for ${span(state?.maintenance_seconds)}`, 'info')];

/**
 * Returns a notice for each member that is waiting to be marked out or taken back in.
 * @param {Map<string, HealingState>} states
 */
export const healingNotices = (states) => [...states.values()].filter((it) => it.explanation)
  .map((it) => h('p.notice', { class: it.is_blocked ? 'bad' : 'warn' }, `${it.name} is ${it.liveness}; ${it.explanation}.`));

/** @param {Member} member */
export const startMaintenance = (member) => ask({
  title: `Put ${member.name} into maintenance`, action: 'Start', isDangerous: false,
  text: 'During this period, the cluster does not re-replicate the node’s data if the node is down.',
  // The type that is inferred for `fields` from its default value has no elements.
  fields: /** @type {never[]} */ ([{ label: 'Period', name: 'hours', options: PERIODS }]),
  line: (/** @type {{ hours: string }} */ { hours }) => sh`quorate node maintenance ${member.name} --for ${`${hours}h`}`,
  run: (/** @type {{ hours: string }} */ { hours }) => setMaintenance(member, Number(hours) * 3600),
});

/** @param {Member} member */
export const endMaintenance = (member) => ask({
  title: `End the maintenance of ${member.name}`, action: 'End', isDangerous: false,
  text: 'If the node has been down for longer than repair.out_after, the cluster marks it out at once.',
  line: () => sh`quorate node maintenance ${member.name} --end`,
  run: () => setMaintenance(member, 0),
});
