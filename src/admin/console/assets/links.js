// The Network page, which shows the round-trip times and the faults of the links between nodes.

import { admin } from './api.js';
import { fill, h, update } from './dom.js';
import { NONE } from './format.js';
import { badge, card, field, heading, note, table } from './widgets.js';

/** @typedef {{ name: string, round_trip_micros: (number | null)[] }} Row */
/** @typedef {{ from: string, to: string, state: string, loss_percent: number | null }} Fault */
/** @typedef {{ nodes: Row[], faults: Fault[], missing: { name: string, reason: string }[] }} Report */

const COLUMNS_MAX = 10;
const LISTED_MAX = 20;
/** @type {Record<string, string[]>} */
const STATES = { broken: ['broken', 'bad'], one_way: ['one-way', 'bad'], lossy: ['lossy', 'warn'], tcp_blocked: ['TCP blocked', 'warn'] };

/** @param {Fault} fault */
function faultBadge({ state, loss_percent: loss }) {
  const [label, tone] = STATES[state] ?? [state, 'warn'];
  return badge(loss ? `${label} ${loss}%` : label, tone);
}

/** @param {Fault[]} faults */
function faultsCard(faults) {
  /** @type {{ title: string, cell: (fault: Fault) => unknown }[]} */
  const columns = [{ title: 'From', cell: (it) => it.from }, { title: 'To', cell: (it) => it.to }, { title: 'State', cell: faultBadge }];
  return card('Faulty links', {},
    faults.length ? table('Faulty links', columns, faults.slice(0, LISTED_MAX)) : note('No node reports a faulty link.'),
    faults.length > LISTED_MAX && note(`Showing ${LISTED_MAX} of ${faults.length} faulty links.`));
}

/** @type {(report: Report, filter: string) => HTMLElement} */
function matrixCard({ nodes, faults }, filter) {
  const faultsTo = new Map(nodes.map((it) => [it.name, new Map()]));
  for (const fault of faults) faultsTo.get(fault.to)?.set(fault.from, fault);
  const shown = nodes.map(({ name }, index) => ({ name, index, inbound: faultsTo.get(name) ?? new Map() }))
    .filter((it) => it.name.includes(filter))
    .sort((one, other) => other.inbound.size - one.inbound.size)
    .slice(0, COLUMNS_MAX)
    .sort((one, other) => one.index - other.index);
  const columns = shown.map(({ name, index, inbound }) => ({
    title: name,
    kind: 'number',
    cell: (/** @type {Row} */ row) => {
      if (inbound.has(row.name)) return faultBadge(inbound.get(row.name));
      const micros = row.round_trip_micros[index];
      return micros === null ? NONE : `${(micros / 1000).toFixed(1)} ms`;
    },
  }));
  return card('Peer matrix', { line: 'quorate node links' },
    shown.length < nodes.length && note(`Showing ${shown.length} of ${nodes.length} columns. Nodes with faulty links take precedence.`),
    table('Peer matrix', [{ title: 'From \\ To', cell: (/** @type {Row} */ row) => row.name }, ...columns], nodes));
}

/** @param {any} page */
export async function show(page) {
  const content = h('div.stack');
  /** @type {Report} */
  let report = { nodes: [], faults: [], missing: [] };
  let filter = '';
  const render = () => update(content,
    ...report.missing.slice(0, LISTED_MAX).map((it) => h('p.notice.warn', null, `The round-trip times from ${it.name} are unknown: ${it.reason}.`)),
    faultsCard(report.faults), matrixCard(report, filter));
  const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    filter = target.value.trim();
    render();
  };
  fill(page.root, heading('Network', field({ label: 'Filter columns by node name', type: 'search', oninput })), content);
  await page.every(10000, async () => {
    report = await admin('GET', 'links');
    render();
  });
}
