// What goes on beside requests: proofs that copies agree, hints for owners that were away, and workers.

import { admin } from './api.js';
import { ask } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE, bytes, count, counted, span } from './format.js';
import { badge, bar, button, card, heading, note, table } from './widgets.js';

const ORDERS = {
  start: { title: 'Prove now', text: 'The owners of every partition compare their copies, and repair what differs.' },
  pause: { title: 'Pause', text: 'No node begins to compare copies, and no data moves to new owners, until repair is resumed.' },
  resume: { title: 'Resume', text: 'Repair goes on.' },
};

const order = (action) => ask({
  ...ORDERS[action], action: ORDERS[action].title, line: () => `quorate repair ${action}`, run: () => admin('POST', 'repair', { action }),
});

const silence = (names) => names.length > 0 && h('p.notice.warn', null, `No answer from ${names.join(', ')}.`);

function nodeState(node) {
  return [node.paused ? badge('paused', 'warn') : node.building ? badge('builds its trees', 'info')
    : node.rounds_under_way ? badge('compares', 'info') : badge('idle'), node.purge_blocked && ` Purges nothing: ${node.purge_blocked}`];
}

function proofsCard({ redundancy: proofs, interval_seconds: interval, run, nodes, silent }, does) {
  const controls = [does(nodes.some((node) => node.paused) ? 'resume' : 'pause'), does('start', 'primary')];
  return card('Proofs', { controls, line: 'quorate repair status' },
    h('p', null, h('strong', null, `${count(proofs.proven)} of ${count(proofs.partitions)} partitions`), ' have a fresh proof that all their copies agree and are whole.'),
    bar(proofs.proven, proofs.partitions, 'Partitions proven'),
    note(`Each is proven every ${span(interval)}.`, proofs.oldest_proof_seconds != null && ` The oldest proof is ${span(proofs.oldest_proof_seconds)} old.`,
      run && ` The run that was started ${span(run.elapsed_seconds)} ago has proven ${count(run.done)}.`),
    proofs.rows_missing > 0 && h('p.notice.warn', null, `The bytes of ${counted(proofs.rows_missing, 'row')} are not on all their owners.`),
    silence(silent), table('Repair by node', [
      { title: 'Node', kind: 'name', cell: (it) => it.name },
      { title: 'State', kind: 'prose', cell: nodeState },
      { title: 'Rows pulled', kind: 'number', cell: (it) => count(it.rows_pulled) },
      { title: 'Rows pushed', kind: 'number', cell: (it) => count(it.rows_pushed) },
      { title: 'Tombstones purged', kind: 'number', cell: (it) => count(it.tombstones_purged) },
      { title: 'Sent', kind: 'number', cell: (it) => bytes(it.bytes_sent) },
    ], nodes));
}

const unprovenCard = ({ unproven, redundancy: { partitions, proven } }) => card('Not proven', {}, h('div.limited', null, table('Partitions that are not proven', [
  { title: 'Partition', cell: (it) => it.partition },
  { title: 'Copies compared', kind: 'number', cell: (it) => `${it.copies} of ${it.wanted}` },
  { title: 'Last full proof', kind: 'number', cell: (it) => (it.full_proof_seconds == null ? 'none' : `${span(it.full_proof_seconds)} ago`) },
  { title: 'Rows without bytes', kind: 'number', cell: (it) => count(it.rows_missing) },
], unproven)), partitions - proven > unproven.length && note(`The first ${unproven.length} of ${count(partitions - proven)}.`));

const hintsCard = ({ hints, unheard }) => card('Hints', { line: 'quorate hints' }, !hints.length ? note('No node that answered keeps anything for another.') : table('Hints', [
  { title: 'Kept by', kind: 'name', cell: (it) => it.kept_by },
  { title: 'For', cell: (it) => [it.kept_for, ' ', it.liveness !== 'up' && badge('down', 'bad')] },
  { title: 'Rows', kind: 'number', cell: (it) => count(it.rows) },
  { title: 'Bytes', kind: 'number', cell: (it) => bytes(it.bytes) },
  { title: 'Oldest', kind: 'number', cell: (it) => span(it.oldest_seconds) },
  { title: 'Damaged', kind: 'number', cell: (it) => count(it.damaged) },
], hints), silence(unheard));

function doing({ activity, working_ms: since, next_in_ms: next, error }) {
  if (error) return [badge('failed', 'bad'), ` ${error}`];
  if (activity === 'working') return badge(`works for ${span(since / 1000)}`, 'info');
  return activity === 'done' ? 'done' : next == null ? 'waits to be called' : `next in ${span(Math.ceil(next / 1000))}`;
}

const workersCard = ({ node, workers }) => card(`Workers of ${node}`, { line: 'quorate workers' }, table('Workers', [
  { title: 'Worker', kind: 'name', cell: (it) => it.name },
  { title: 'Now', kind: 'prose', cell: doing },
  { title: 'Steps', kind: 'number', cell: (it) => count(it.steps) },
  { title: 'Errors', kind: 'number', cell: (it) => count(it.errors) },
  { title: 'Last step took', kind: 'number', cell: (it) => (it.last ? `${count(it.last.took_ms)} ms` : NONE) },
  { title: 'Since the start', kind: 'number', cell: (it) => (it.counts ? `${count(it.total)} ${it.counts}` : NONE) },
], workers));

export async function show(page) {
  const content = h('div.stack');
  const does = (action, kind) => button(ORDERS[action].title, async () => (await order(action)) && refresh(), { class: kind });
  fill(page.root, heading('Repair'), content);
  const refresh = await page.every(2000, async () => {
    const [repair, hints, workers] = await Promise.all(['repair', 'hints', 'workers'].map((path) => admin('GET', path)));
    update(content, proofsCard(repair, does), repair.unproven.length > 0 && unprovenCard(repair), hintsCard(hints), workersCard(workers));
  });
}
