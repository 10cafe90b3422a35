// Self-healing in the console: the badges and notices for members that are out or in maintenance, and the dialogs that
// start and end a maintenance period and check whether members may stop.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { h } from './dom.js';
import { span } from './format.js';
import { advice, badge, sentence } from './widgets.js';

/**
 * @typedef {{ name: string, node_id: string, zone: string }} Member
 * @typedef {{ hours: string, scope: string }} Choice
 * @typedef {Member & { liveness: string, out_since_unix_ms: ?number, maintenance_seconds: ?number,
 *   explanation: ?string, is_blocked: boolean }} HealingState
 */

const PERIODS = [
  { value: '1', label: '1 hour' }, { value: '2', label: '2 hours' }, { value: '8', label: '8 hours' },
  { value: '24', label: '1 day' }, { value: '168', label: '1 week' },
];

/** @type {(member: Member, scope: string, seconds: number) => Promise<unknown>} */
const setMaintenance = (member, scope, seconds) => admin('POST',
  `${scope === 'zone' ? `zones/${encodeURIComponent(member.zone)}` : `nodes/${member.node_id}`}/maintenance`, { seconds }, undefined);

/** @param {Member} member */
const scopeField = ({ name, zone }) => ({
  label: 'Nodes', name: 'scope', options: [{ value: 'node', label: `Only ${name}` }, { value: 'zone', label: `All of zone ${zone}` }],
});

/** @type {(member: Member, scope: string) => string[]} */
const selection = ({ name, zone }, scope) => (scope === 'zone' ? ['--zone', zone] : [name]);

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
  fields: [{ label: 'Period', name: 'hours', options: PERIODS }, scopeField(member)],
  line: (/** @type {Choice} */ { hours, scope }) => sh`quorate node maintenance ${selection(member, scope)} --for ${`${hours}h`}`,
  run: (/** @type {Choice} */ { hours, scope }) => setMaintenance(member, scope, Number(hours) * 3600),
});

/** @param {Member} member */
export const endMaintenance = (member) => ask({
  title: `End the maintenance of ${member.name}`, action: 'End', isDangerous: false,
  text: 'If the node has been down for longer than repair.out_after, the cluster marks it out at once.',
  fields: [scopeField(member)],
  line: (/** @type {Choice} */ { scope }) => sh`quorate node maintenance ${selection(member, scope)} --end`,
  run: (/** @type {Choice} */ { scope }) => setMaintenance(member, scope, 0),
});

/** @param {Member} member */
export async function checkStop(member) {
  const done = await ask({
    title: `Check whether ${member.name} may stop`, action: 'Check', text: 'The check does not stop any node.',
    fields: [scopeField(member)],
    line: (/** @type {Choice} */ { scope }) => sh`quorate node ok-to-stop ${selection(member, scope)}`,
    run: (/** @type {Choice} */ { scope }) => admin('POST', 'ok-to-stop', scope === 'zone' ? { zone: member.zone } : { nodes: [member.node_id] }, undefined),
  });
  if (!done) return;
  /** @type {{ is_ok: boolean, nodes: string[], obstacles: { code: string, summary: string, next: string }[] }} */
  const { is_ok: isOk, nodes, obstacles } = done.result;
  tell(`${isOk ? 'OK' : 'Not OK'} to stop ${nodes.join(', ')}`, isOk ? h('p', null, 'All data stays readable and writable.')
    : h('ul.findings', null, obstacles.map((it) => h('li', null, h('p', null, badge(it.code, 'warn'), ' ', sentence(it.summary)), advice(it.next)))));
}
