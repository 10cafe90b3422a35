// Members that come and go: changes are staged, compared with what there is, committed, and watched.

import { admin } from './api.js';
import { lastStatus } from './cluster.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { fill, h, update } from './dom.js';
import { bytes, count, counted, exactBytes, moment, parseBytes, span } from './format.js';
import { checkStop, endMaintenance, healingBadges, healingNotices, healingStates, isInMaintenance, isOut, startMaintenance } from './healing.js';
import { actions, badge, bar, button, card, heading, note, problem, sentence, table } from './widgets.js';

const STAGED = 'This stages the change. No data moves until you commit the plan.';
const stage = (wish) => admin('POST', 'layout/stage', { wishes: [wish] });

const add = (node) => ask({
  title: `Add ${node.name}`, text: STAGED, action: 'Stage',
  line: () => sh`quorate layout stage add ${node.name}`,
  run: () => stage({ add: { node: node.node_id } }),
});

const addAll = (nodes) => ask({
  title: `Add ${counted(nodes.length, 'node')}`, text: STAGED, action: 'Stage',
  line: () => sh`quorate layout stage add ${nodes.map((it) => it.name)}`,
  run: () => admin('POST', 'layout/stage', { wishes: nodes.map((it) => ({ add: { node: it.node_id } })) }),
});

const remove = (member) => ask({
  title: `Remove ${member.name}`, text: STAGED, action: 'Stage',
  line: () => sh`quorate layout stage remove ${member.name}`,
  run: () => stage({ remove: { node: member.node_id } }),
});

const replace = (member, waiting) => ask({
  title: `Replace ${member.name}`, text: STAGED, action: 'Stage',
  fields: [{ label: 'Replacement node', name: 'by', options: waiting.map((node) => ({ value: node.node_id, label: node.name })) }],
  line: ({ by }) => sh`quorate layout stage replace ${member.name} ${waiting.find((node) => node.node_id === by).name}`,
  run: ({ by }) => stage({ replace: { node: member.node_id, by } }),
});

const change = (member) => ask({
  title: `Edit ${member.name}`, text: STAGED, action: 'Stage',
  fields: [
    { label: 'Capacity', name: 'capacity', required: true, value: member.capacity ? exactBytes(member.capacity) : '0', help: 'Capacity determines the node’s share of the partitions. A node with capacity 0 is a gateway and stores no objects.' },
    { label: 'Zone', name: 'zone', required: true, value: member.zone, help: 'Replicas are spread across as many zones as possible.' },
  ],
  line: ({ capacity, zone }) => sh`quorate layout stage set ${member.name} --capacity ${capacity} --zone ${zone}`,
  run: ({ capacity, zone }) => stage({ set: { node: member.node_id, capacity: parseBytes(capacity), zone } }),
});

const doublePartitions = ({ partitions }) => ask({
  title: 'Double the partitions', action: 'Stage',
  text: `${STAGED} The commit raises the number of partitions from ${count(partitions)} to ${count(2 * partitions)}, which cannot be undone.`,
  line: () => 'quorate layout stage double-partitions',
  run: () => admin('POST', 'layout/stage/double-partitions'),
});

const notices = (texts, tone) => texts.map((text) => h('p.notice', { class: tone }, sentence(text)));

/** Compares the usable space and the failures survived. The warnings describe any re-encoding. */
function outlookTable({ outlook }) {
  const failures = (field) => ({ [field]: it, has_servers: hasServers }) => [counted(it.nodes, hasServers ? 'disk' : 'node'),
    hasServers && it.servers && counted(it.servers, 'server'), it.zones && counted(it.zones, 'zone')].filter(Boolean).join(' or ');
  return outlook && table('Space and redundancy', [
    { title: 'STANDARD class', kind: 'name', cell: (it) => it.label },
    { title: 'Before', cell: (it) => it.value(outlook.before) },
    { title: 'After', cell: (it) => it.value(outlook.after) },
  ], [
    { label: 'Raw capacity', value: (it) => bytes(it.raw) },
    { label: 'Usable space', value: (it) => bytes(it.usable) },
    { label: 'Large objects are stored as', value: (it) => it.scheme },
    { label: 'Large objects survive', value: failures('large_objects') },
    { label: 'Small objects survive', value: failures('small_objects') },
    { label: 'Requests survive', value: failures('requests') },
  ]);
}

/** A node may go down while a dialog is open, and a forced change must not accept a danger that was not shown. */
function checkDangers(shown, current) {
  if (current.dangers.some((it) => !shown.dangers.includes(it))) throw new Error('the plan has new risks: close this dialog and review the plan again');
}

const commit = (plan) => ask({
  title: 'Commit plan', action: 'Commit', isDangerous: plan.dangers.length > 0,
  text: [h('p', null, `${sentence(plan.staged.map((it) => it.what).join('; '))} The cluster remains available while data moves.`), notices(plan.dangers, 'bad')],
  fields: [plan.dangers.length > 0 && { label: 'I understand the risks and want to continue', name: 'force', type: 'checkbox', required: true }],
  line: ({ force }) => sh`quorate layout commit ${[force && '--force']}`,
  run: async ({ force = false }) => {
    // Operators share what is staged, and nobody should commit what they have not seen.
    const { staged } = await admin('GET', 'layout');
    if (JSON.stringify(staged) !== JSON.stringify(plan.staged)) throw new Error('another operator modified the staged changes: review the plan again');
    if (force) checkDangers(plan, await admin('GET', 'layout/plan'));
    await admin('POST', 'layout/commit', { force });
  },
});

const clear = () => ask({
  title: 'Discard staged changes', action: 'Discard', line: () => 'quorate layout clear', run: () => admin('POST', 'layout/clear'),
});

async function cancel() {
  const preview = () => admin('POST', 'layout/cancel/plan');
  const plan = await preview().catch((error) => ({ error }));
  if (plan.error) return tell('Roll back', problem(plan.error));
  return ask({
    title: 'Roll back', action: 'Roll back', isDangerous: true,
    text: [h('p', null, `${sentence(plan.staged[0].what)} ${counted(plan.moved, 'partition replica')} will move.`),
      outlookTable(plan), notices(plan.warnings, 'warn'), notices(plan.dangers, 'bad')],
    fields: [plan.dangers.length > 0 && { label: 'I understand the risks and want to continue', name: 'force', type: 'checkbox', required: true }],
    line: ({ force }) => sh`quorate layout cancel ${[force && '--force']}`,
    run: async ({ force = false }) => {
      if (force) checkDangers(plan, await preview());
      await admin('POST', 'layout/cancel', { force });
    },
  });
}

function planCard({ layout, plan }, does) {
  const controls = [does('Discard', clear), !plan.error && does('Commit', () => commit(plan), 'primary')];
  const staged = h('ul', null, layout.staged.map((it) => h('li', null, it.what)));
  if (plan.error) return card('Plan', { controls }, staged, problem(plan.error));
  const most = Math.max(layout.partitions, ...plan.members.map((it) => it.after));
  const share = (amount, label) => h('span.meter', null, bar(amount, most, label), count(amount));
  const difference = ({ before, after }) => `${after > before ? '+' : ''}${count(after - before)}`;
  return card('Plan', { controls, line: 'quorate layout plan' }, staged, table('Plan', [
    { title: 'Node', kind: 'name', cell: (it) => [it.name, ' ', it.joins && badge('joining', 'info'), it.leaves && badge('leaving', 'warn')] },
    { title: 'Zone', cell: (it) => it.zone },
    { title: 'Capacity', kind: 'number', cell: (it) => bytes(it.capacity) },
    { title: 'Current partitions', cell: (it) => share(it.before, `Current partitions of ${it.name}`) },
    { title: 'Planned partitions', cell: (it) => share(it.after, `Planned partitions of ${it.name}`) },
    { title: 'Change', kind: 'number', cell: difference },
  ], plan.members), outlookTable(plan),
  note(`${counted(plan.moved, 'partition replica')} will move${plan.bytes == null ? '' : ` (about ${bytes(plan.bytes)})`}. The theoretical minimum is ${count(plan.minimum)}.`,
    plan.least_seconds > 0 && ` The rebalance will take at least ${span(plan.least_seconds)} under client load.`),
  notices(plan.warnings, 'warn'), notices(plan.dangers, 'bad'));
}

function transfersCard({ progress, nodes, silent, is_moving: isMoving }, does) {
  const state = (it) => [it.safe_to_power_off && badge('safe to power off', 'good'), it.is_paused && badge('paused', 'warn'),
    it.reencoding?.blocks_plan && badge('re-encoding before node removal'), [...it.waits, ...it.reencoding?.waits ?? []].join('; ')];
  return card('Transfers', { controls: isMoving && does('Roll back', cancel), line: 'quorate transfers' },
    progress && [h('p', null, sentence(progress.what.join('; '))), bar(progress.done, progress.partitions, 'Partitions moved'),
      note(`${count(progress.done)} of ${counted(progress.partitions, 'partition')} moved in ${span(progress.elapsed_seconds)}`,
        progress.left_seconds != null && `; about ${span(progress.left_seconds)} remaining`),
      progress.stalled && notices([`Stalled: ${progress.stalled}`], 'warn')],
    table('Transfers', [
      { title: 'Node', kind: 'name', cell: (it) => it.name },
      { title: 'Copied', kind: 'number', cell: (it) => `${count(it.copied)} of ${count(it.to_copy)}` },
      { title: 'Joining', kind: 'number', cell: (it) => count(it.joining) },
      { title: 'To hand off', kind: 'number', cell: (it) => count(it.to_hand_on) },
      { title: 'Extents missing', kind: 'number', cell: (it) => count(it.extents_missing) },
      { title: 'Fetched', kind: 'number', cell: (it) => bytes(it.bytes_fetched) },
      { title: 'To re-encode', kind: 'number', cell: (it) => bytes(it.reencoding?.bytes_left ?? 0) },
      { title: 'State', kind: 'prose', cell: state },
    ], nodes), silent.length > 0 && h('p.notice.warn', null, `No response from ${silent.join(', ')}.`));
}

function membersCard({ layout, waiting, healing }, does) {
  const maintenance = (member) => (isInMaintenance(healing.get(member.node_id))
    ? does('End maintenance', () => endMaintenance(member), 'quiet') : does('Maintenance', () => startMaintenance(member), 'quiet'));
  const capacity = (member) => (isOut(healing.get(member.node_id)) ? healing.get(member.node_id) : member).capacity;
  const offers = (member) => actions(does('Edit', () => change(member), 'quiet'), does('Check stop', () => checkStop(member), 'quiet'), maintenance(member),
    waiting.length > 0 && does('Replace', () => replace(member, waiting), 'quiet'), does('Remove', () => remove(member), 'quiet'));
  const controls = !layout.is_moving && does('Double partitions', () => doublePartitions(layout), 'quiet');
  return card('Members', { controls, line: 'quorate layout show' }, table('Members', [
    { title: 'Node', kind: 'name', cell: (it) => it.name },
    { title: 'Zone', cell: (it) => it.zone },
    { title: 'Capacity', kind: 'number', cell: (it) => (capacity(it) ? bytes(capacity(it)) : 'gateway') },
    { title: 'Partitions', kind: 'number', cell: (it) => count(it.partitions) },
    { title: 'Role', cell: (it) => h('span.badges', null, it.decides && badge('metadata voter'), it.leaves && badge('leaving', 'warn'),
      healingBadges(healing.get(it.node_id))) },
    { kind: 'offers', cell: offers },
  ], layout.members), healingNotices(healing), note(`Layout version ${layout.version}, ${counted(layout.partitions, 'partition')}.`,
    !layout.is_moving && ' No rebalance is in progress.', !waiting.length && ' To add a node, start it with the cluster secret and the address of a peer. The node then appears on this page.'));
}

const waitingCard = (waiting, does) => card('Nodes waiting to join', { controls: waiting.length > 1 && does('Add all', () => addAll(waiting)) }, table('Waiting nodes', [
  { title: 'Node', kind: 'name', cell: (it) => it.name },
  { title: 'Zone', cell: (it) => it.zone },
  { title: 'Capacity', kind: 'number', cell: (it) => bytes(it.capacity) },
  { title: 'Address', cell: (it) => it.address },
  { kind: 'offers', cell: (it) => actions(does('Add', () => add(it))) },
], waiting));

const historyCard = (history) => card('Layout history', { line: 'quorate layout history' }, table('Layout history', [
  { title: 'Committed', cell: (it) => moment(it.at_unix_ms) },
  { title: 'Layout version', kind: 'number', cell: (it) => it.version },
  { title: 'Changes', kind: 'prose', cell: (it) => it.what.join('; ') },
], history.toReversed()));

export async function show(page) {
  const content = h('div.stack');
  const does = (label, act, kind) => button(label, async () => (await act()) && refresh(), { class: kind });
  let planned = {};
  fill(page.root, heading('Layout'), content);
  const refresh = await page.every(2000, async () => {
    const [status, layout, transfers, healing] = await Promise.all([lastStatus(), admin('GET', 'layout'), admin('GET', 'transfers'), healingStates()]);
    const waiting = status.nodes.filter((node) => ['waiting', 'removed'].includes(node.member) && node.liveness === 'up');
    // A plan is a whole placement, so it is computed again only when what it rests on has changed.
    const basis = JSON.stringify([layout.version, layout.staged, status.nodes.map((node) => node.liveness)]);
    if (layout.staged.length && (planned.basis !== basis || planned.plan.error)) {
      planned = { basis, plan: await admin('GET', 'layout/plan').catch((error) => ({ error })) };
    }
    const isBusy = layout.is_moving || transfers.nodes.some((it) => it.to_hand_on || it.extents_missing || it.safe_to_power_off
      || it.reencoding?.objects_left);
    update(content, layout.staged.length > 0 && planCard({ layout, plan: planned.plan }, does), isBusy && transfersCard(transfers, does),
      waiting.length > 0 && waitingCard(waiting, does), membersCard({ layout, waiting, healing }, does),
      layout.history.length > 0 && historyCard(layout.history));
  });
}
