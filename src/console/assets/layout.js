// Members that come and go: changes are staged, compared with what there is, committed, and watched.

import { admin } from './api.js';
import { lastStatus } from './cluster.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { fill, h, update } from './dom.js';
import { bytes, count, counted, exactBytes, moment, parseBytes, span } from './format.js';
import { actions, badge, bar, button, card, heading, note, problem, sentence, table } from './widgets.js';

const STAGED = 'This only stages it: nothing moves before the plan is committed.';
const stage = (wish) => admin('POST', 'layout/stage', { wishes: [wish] });

const add = (node) => ask({
  title: `Add ${node.name}`, text: STAGED, action: 'Stage',
  line: () => sh`quorate layout stage add ${node.name}`,
  run: () => stage({ add: { node: node.node_id } }),
});

const remove = (member) => ask({
  title: `Remove ${member.name}`, text: STAGED, action: 'Stage',
  line: () => sh`quorate layout stage remove ${member.name}`,
  run: () => stage({ remove: { node: member.node_id } }),
});

const replace = (member, waiting) => ask({
  title: `Replace ${member.name}`, text: STAGED, action: 'Stage',
  fields: [{ label: 'By', name: 'by', options: waiting.map((node) => ({ value: node.node_id, label: node.name })) }],
  line: ({ by }) => sh`quorate layout stage replace ${member.name} ${waiting.find((node) => node.node_id === by).name}`,
  run: ({ by }) => stage({ replace: { node: member.node_id, by } }),
});

const change = (member) => ask({
  title: `Change ${member.name}`, text: STAGED, action: 'Stage',
  fields: [
    { label: 'Capacity', name: 'capacity', required: true, value: member.capacity ? exactBytes(member.capacity) : '0', help: 'Its share of the ring follows from this. 0 makes it a gateway.' },
    { label: 'Zone', name: 'zone', required: true, value: member.zone, help: 'Copies of a key lie in as many zones as there can be.' },
  ],
  line: ({ capacity, zone }) => sh`quorate layout stage set ${member.name} --capacity ${capacity} --zone ${zone}`,
  run: ({ capacity, zone }) => stage({ set: { node: member.node_id, capacity: parseBytes(capacity), zone } }),
});

const notices = (texts, tone) => texts.map((text) => h('p.notice', { class: tone }, sentence(text)));

/** A node may go down while a dialog is open, and a forced change must not accept a danger that was not shown. */
function checkDangers(shown, current) {
  if (current.dangers.some((it) => !shown.dangers.includes(it))) throw new Error('the plan has new dangers: close this dialog and open it again');
}

const commit = (plan) => ask({
  title: 'Commit the plan', action: 'Commit', isDangerous: plan.dangers.length > 0,
  text: [h('p', null, `${sentence(plan.staged.map((it) => it.what).join('; '))} The cluster serves while data moves.`), notices(plan.dangers, 'bad')],
  fields: [plan.dangers.length > 0 && { label: 'I know these dangers, and mean it', name: 'force', type: 'checkbox', required: true }],
  line: ({ force }) => sh`quorate layout commit ${[force && '--force']}`,
  run: async ({ force = false }) => {
    // Operators share what is staged, and nobody should commit what they have not seen.
    const { staged } = await admin('GET', 'layout');
    if (JSON.stringify(staged) !== JSON.stringify(plan.staged)) throw new Error('somebody has changed what is staged: look at the plan again');
    if (force) checkDangers(plan, await admin('GET', 'layout/plan'));
    await admin('POST', 'layout/commit', { force });
  },
});

const clear = () => ask({
  title: 'Forget what is staged', action: 'Forget', line: () => 'quorate layout clear', run: () => admin('POST', 'layout/clear'),
});

async function cancel() {
  const preview = () => admin('POST', 'layout/cancel/plan');
  const plan = await preview().catch((error) => ({ error }));
  if (plan.error) return tell('Go back', problem(plan.error));
  return ask({
    title: 'Go back', action: 'Go back', isDangerous: true,
    text: [h('p', null, `${sentence(plan.staged[0].what)} ${count(plan.moved)} replicas of partitions move.`),
      notices(plan.warnings, 'warn'), notices(plan.dangers, 'bad')],
    fields: [plan.dangers.length > 0 && { label: 'I know these dangers, and mean it', name: 'force', type: 'checkbox', required: true }],
    line: ({ force }) => sh`quorate layout cancel ${[force && '--force']}`,
    run: async ({ force = false }) => {
      if (force) checkDangers(plan, await preview());
      await admin('POST', 'layout/cancel', { force });
    },
  });
}

function planCard({ layout, plan }, does) {
  const controls = [does('Forget', clear), !plan.error && does('Commit', () => commit(plan), 'primary')];
  const staged = h('ul', null, layout.staged.map((it) => h('li', null, it.what)));
  if (plan.error) return card('Plan', { controls }, staged, problem(plan.error));
  const share = (amount, label) => h('span.meter', null, bar(amount, layout.partitions, label), count(amount));
  const difference = ({ before, after }) => `${after > before ? '+' : ''}${count(after - before)}`;
  return card('Plan', { controls, line: 'quorate layout plan' }, staged, table('Plan', [
    { title: 'Node', kind: 'name', cell: (it) => [it.name, ' ', it.joins && badge('joins', 'info'), it.leaves && badge('leaves', 'warn')] },
    { title: 'Zone', cell: (it) => it.zone },
    { title: 'Capacity', kind: 'number', cell: (it) => bytes(it.capacity) },
    { title: 'Partitions now', cell: (it) => share(it.before, `${it.name} now`) },
    { title: 'Afterwards', cell: (it) => share(it.after, `${it.name} afterwards`) },
    { title: 'Change', kind: 'number', cell: difference },
  ], plan.members),
  note(`${count(plan.moved)} copies of partitions move${plan.bytes == null ? '' : `, about ${bytes(plan.bytes)}`}; the fewest that could are ${count(plan.minimum)}.`,
    plan.least_seconds > 0 && ` That takes at least ${span(plan.least_seconds)} while the cluster has clients.`),
  notices(plan.warnings, 'warn'), notices(plan.dangers, 'bad'));
}

function transfersCard({ progress, nodes, silent, is_moving: isMoving }, does) {
  const state = (it) => [it.safe_to_power_off && badge('can be switched off', 'good'), it.is_paused && badge('paused', 'warn'),
    it.reencoding?.blocks_plan && badge('re-encodes before nodes leave'), [...it.waits, ...it.reencoding?.waits ?? []].join('; ')];
  return card('Transfers', { controls: isMoving && does('Go back', cancel), line: 'quorate transfers' },
    progress && [h('p', null, sentence(progress.what.join('; '))), bar(progress.done, progress.partitions, 'Partitions moved'),
      note(`${count(progress.done)} of ${count(progress.partitions)} partitions in ${span(progress.elapsed_seconds)}`,
        progress.left_seconds != null && `; about ${span(progress.left_seconds)} left`),
      progress.stalled && notices([`Stalled: ${progress.stalled}`], 'warn')],
    table('Transfers', [
      { title: 'Node', kind: 'name', cell: (it) => it.name },
      { title: 'Copied', kind: 'number', cell: (it) => `${count(it.copied)} of ${count(it.to_copy)}` },
      { title: 'Joining', kind: 'number', cell: (it) => count(it.joining) },
      { title: 'To hand on', kind: 'number', cell: (it) => count(it.to_hand_on) },
      { title: 'Extents missing', kind: 'number', cell: (it) => count(it.extents_missing) },
      { title: 'Fetched', kind: 'number', cell: (it) => bytes(it.bytes_fetched) },
      { title: 'To re-encode', kind: 'number', cell: (it) => bytes(it.reencoding?.bytes_left ?? 0) },
      { title: 'State', kind: 'prose', cell: state },
    ], nodes), silent.length > 0 && h('p.notice.warn', null, `No answer from ${silent.join(', ')}.`));
}

function membersCard({ layout, waiting }, does) {
  const offers = (member) => actions(does('Change', () => change(member), 'quiet'),
    waiting.length > 0 && does('Replace', () => replace(member, waiting), 'quiet'), does('Remove', () => remove(member), 'quiet'));
  return card('Members', { line: 'quorate layout show' }, table('Members', [
    { title: 'Node', kind: 'name', cell: (it) => it.name },
    { title: 'Zone', cell: (it) => it.zone },
    { title: 'Capacity', kind: 'number', cell: (it) => (it.capacity ? bytes(it.capacity) : 'gateway') },
    { title: 'Partitions', kind: 'number', cell: (it) => count(it.partitions) },
    { title: 'Role', cell: (it) => h('span.badges', null, it.decides && badge('decider'), it.leaves && badge('leaves', 'warn')) },
    { kind: 'offers', cell: offers },
  ], layout.members), note(`Layout version ${layout.version}, ${counted(layout.partitions, 'partition')}.`,
    !layout.is_moving && ' Nothing moves.', !waiting.length && ' To add a node, start it with the cluster’s secret and a peer: it then waits here.'));
}

const waitingCard = (waiting, does) => card('Nodes that wait to be added', {}, table('Waiting nodes', [
  { title: 'Node', kind: 'name', cell: (it) => it.name },
  { title: 'Zone', cell: (it) => it.zone },
  { title: 'Capacity', kind: 'number', cell: (it) => bytes(it.capacity) },
  { title: 'Address', cell: (it) => it.address },
  { kind: 'offers', cell: (it) => actions(does('Add', () => add(it))) },
], waiting));

const historyCard = (history) => card('Earlier plans', { line: 'quorate layout history' }, table('Earlier plans', [
  { title: 'Committed', cell: (it) => moment(it.at_unix_ms) },
  { title: 'Version', kind: 'number', cell: (it) => it.version },
  { title: 'What', kind: 'prose', cell: (it) => it.what.join('; ') },
], history.toReversed()));

export async function show(page) {
  const content = h('div.stack');
  const does = (label, act, kind) => button(label, async () => (await act()) && refresh(), { class: kind });
  let planned = {};
  fill(page.root, heading('Layout'), content);
  const refresh = await page.every(2000, async () => {
    const [status, layout, transfers] = await Promise.all([lastStatus(), admin('GET', 'layout'), admin('GET', 'transfers')]);
    const waiting = status.nodes.filter((node) => ['waiting', 'removed'].includes(node.member) && node.liveness === 'up');
    // A plan is a whole placement, so it is computed again only when what it rests on has changed.
    const basis = JSON.stringify([layout.version, layout.staged, status.nodes.map((node) => node.liveness)]);
    if (layout.staged.length && (planned.basis !== basis || planned.plan.error)) {
      planned = { basis, plan: await admin('GET', 'layout/plan').catch((error) => ({ error })) };
    }
    const isBusy = layout.is_moving || transfers.nodes.some((it) => it.to_hand_on || it.extents_missing || it.safe_to_power_off
      || it.reencoding?.objects_left);
    update(content, layout.staged.length > 0 && planCard({ layout, plan: planned.plan }, does), isBusy && transfersCard(transfers, does),
      waiting.length > 0 && waitingCard(waiting, does), membersCard({ layout, waiting }, does),
      layout.history.length > 0 && historyCard(layout.history));
  });
}
