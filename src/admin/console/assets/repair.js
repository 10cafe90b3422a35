// What goes on beside requests: proofs that copies agree, hints for owners that were away, and workers.

import { admin } from './api.js';
import { countInSync, downMembers, lastStatus } from './cluster.js';
import { ask } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE, bytes, count, counted, span } from './format.js';
import { badge, bar, button, card, heading, note, table } from './widgets.js';

const ORDERS = {
  start: { title: 'Start repair', text: 'The replicas of every partition will compare their data and repair any differences.' },
  pause: { title: 'Pause', text: 'Until you resume repair, no new repair rounds start and no data moves to new replicas.' },
  resume: { title: 'Resume', text: 'Repair and rebalancing will continue.' },
};

const order = (action) => ask({
  ...ORDERS[action], action: ORDERS[action].title, line: () => `quorate repair ${action}`, run: () => admin('POST', 'repair', { action }),
});

const silence = (names) => names.length > 0 && h('p.notice.warn', null, `No response from ${names.join(', ')}.`);

function nodeState(node) {
  return [node.paused ? badge('paused', 'warn') : node.building ? badge('building Merkle trees', 'info')
    : node.rounds_under_way ? badge('repairing', 'info') : badge('idle'), node.purge_blocked && ` Tombstone purging is blocked: ${node.purge_blocked}`];
}

function proofsCard({ redundancy: proofs, interval_seconds: interval, run, nodes, silent }, does, inSync) {
  const controls = [does(nodes.some((node) => node.paused) ? 'resume' : 'pause'), does('start', 'primary')];
  return card('Anti-entropy repair', { controls, line: 'quorate repair status' },
    h('p', null, h('strong', null, `${count(inSync ?? proofs.proven)} of ${counted(proofs.partitions, 'partition')}`), ' recently verified as complete and in sync on all replicas.'),
    inSync != null && h('p.notice.warn', null, 'Partitions with a replica that is down are not counted, because that replica misses new writes.'),
    bar(inSync ?? proofs.proven, proofs.partitions, 'Partitions in sync'),
    note(`Each partition is verified every ${span(interval)}.`, proofs.oldest_proof_seconds != null && ` The oldest verification is ${span(proofs.oldest_proof_seconds)} old.`,
      run && ` The repair that started ${span(run.elapsed_seconds)} ago has verified ${counted(run.done, 'partition')}.`),
    proofs.rows_missing > 0 && h('p.notice.warn', null, `Some replicas are missing the data of ${counted(proofs.rows_missing, 'row')}.`),
    silence(silent), table('Repair by node', [
      { title: 'Node', kind: 'name', cell: (it) => it.name },
      { title: 'State', kind: 'prose', cell: nodeState },
      { title: 'Rows pulled', kind: 'number', cell: (it) => count(it.rows_pulled) },
      { title: 'Rows pushed', kind: 'number', cell: (it) => count(it.rows_pushed) },
      { title: 'Tombstones purged', kind: 'number', cell: (it) => count(it.tombstones_purged) },
      { title: 'Sent', kind: 'number', cell: (it) => bytes(it.bytes_sent) },
    ], nodes));
}

const unprovenCard = ({ unproven, redundancy: { partitions, proven } }) => card('Unverified partitions', {}, h('div.limited', null, table('Unverified partitions', [
  { title: 'Partition', cell: (it) => it.partition },
  { title: 'Replicas compared', kind: 'number', cell: (it) => `${it.copies} of ${it.wanted}` },
  { title: 'Last full verification', kind: 'number', cell: (it) => (it.full_proof_seconds == null ? 'never' : `${span(it.full_proof_seconds)} ago`) },
  { title: 'Rows with missing data', kind: 'number', cell: (it) => count(it.rows_missing) },
], unproven)), partitions - proven > unproven.length && note(`Showing the first ${unproven.length} of ${counted(partitions - proven, 'partition')}.`));

const hintsCard = ({ hints, unheard }) => card('Hints', { line: 'quorate hints' }, !hints.length ? note('The responding nodes have no pending hints.') : table('Hints', [
  { title: 'Stored on', kind: 'name', cell: (it) => it.kept_by },
  { title: 'Target node', cell: (it) => [it.kept_for, ' ', it.liveness !== 'up' && badge('down', 'bad')] },
  { title: 'Rows', kind: 'number', cell: (it) => count(it.rows) },
  { title: 'Bytes', kind: 'number', cell: (it) => bytes(it.bytes) },
  { title: 'Oldest', kind: 'number', cell: (it) => span(it.oldest_seconds) },
  { title: 'Corrupt', kind: 'number', cell: (it) => count(it.damaged) },
], hints), silence(unheard));

function doing({ activity, working_ms: since, next_in_ms: next, error }) {
  if (error) return [badge('failed', 'bad'), ` ${error}`];
  if (activity === 'working') return badge(`running for ${span(since / 1000)}`, 'info');
  return activity === 'done' ? 'done' : next == null ? 'idle' : `next run in ${span(Math.ceil(next / 1000))}`;
}

const workersCard = ({ node, workers }) => card(`Background workers on ${node}`, { line: 'quorate workers' }, table('Workers', [
  { title: 'Worker', kind: 'name', cell: (it) => it.name },
  { title: 'Status', kind: 'prose', cell: doing },
  { title: 'Steps', kind: 'number', cell: (it) => count(it.steps) },
  { title: 'Errors', kind: 'number', cell: (it) => count(it.errors) },
  { title: 'Last step duration', kind: 'number', cell: (it) => (it.last ? `${count(it.last.took_ms)} ms` : NONE) },
  { title: 'Total since startup', kind: 'number', cell: (it) => (it.counts ? `${count(it.total)} ${it.counts}` : NONE) },
], workers));

const backlogsCard = ({ node }, { backlogs }) => card(`Backlogs on ${node}`, { line: 'quorate workers' }, table('Backlogs', [
  { title: 'Backlog', kind: 'name', cell: (it) => (it.is_growing ? [`${it.name} `, badge('growing', 'bad')] : it.name) },
  { title: 'Size', kind: 'number', cell: (it) => (it.unit === 'bytes' ? bytes(it.size) : count(it.size)) },
  { title: 'Due for', kind: 'number', cell: (it) => (it.age_ms ? span(it.age_ms / 1000) : NONE) },
  { title: 'Write delay', kind: 'number', cell: (it) => (it.write_delay_ms ? `${count(it.write_delay_ms)} ms` : NONE) },
], backlogs));

export async function show(page) {
  const content = h('div.stack');
  const does = (action, kind) => button(ORDERS[action].title, async () => (await order(action)) && refresh(), { class: kind });
  fill(page.root, heading('Repair'), content);
  const refresh = await page.every(2000, async () => {
    const [repair, hints, workers, backlogs] = await Promise.all(['repair', 'hints', 'workers', 'backlogs'].map((path) => admin('GET', path)));
    const status = await lastStatus();
    update(content, proofsCard(repair, does, downMembers(status).length ? await countInSync(status) : null), repair.unproven.length > 0 && unprovenCard(repair), hintsCard(hints), backlogsCard(workers, backlogs), workersCard(workers));
  });
}
