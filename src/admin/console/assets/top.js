// The live load of the cluster, by bucket, key, principal or client.

import { admin } from './api.js';
import { fill, h, update } from './dom.js';
import { bytes, percent, rate, span } from './format.js';
import { to } from './routes.js';
import { card, field, heading, note, table } from './widgets.js';

/** @typedef {{name: string, requests: number, errors: number, bytes_received: number, bytes_sent: number, duration_us: number}} Counts */
/** @typedef {{kind: string, node: string, disk: string, duration_us: number}} SlowDisk */
/** @typedef {{elapsed_ms: ?number, top: Counts[], total: Counts, slow_disks: SlowDisk[], missing_nodes: string[]}} TraceReport */

/** @type {Record<string, string>} */
const GROUPINGS = { bucket: 'Bucket', key: 'Key', principal: 'Principal', client: 'Client' };
const ORDERS = [{ value: 'requests', label: 'Requests' }, { value: 'bytes', label: 'Bytes' }, { value: 'time', label: 'Total time' }];
const ROWS = 20;
/** One trace session serves all visits to this page, because a node allows only a few sessions. */
const SESSION = Math.floor(Math.random() * Number.MAX_SAFE_INTEGER);

/** @type {(report: TraceReport, by: string) => HTMLElement} */
function load({ elapsed_ms: elapsed, top, total }, by) {
  if (!elapsed) return note('Measuring…');
  if (!total.requests) return note(`No request has ended in the last ${span(elapsed / 1000)}.`);
  const perSecond = (/** @type {number} */ amount) => amount * 1000 / elapsed;
  /** @type {{title: string, kind: string, cell: (row: Counts) => unknown}[]} */
  const columns = [
    { title: GROUPINGS[by], kind: 'name', cell: (it) => it.name || h('strong', null, 'Total') },
    { title: 'Requests/s', kind: 'number', cell: (it) => rate(perSecond(it.requests)) },
    { title: 'Share', kind: 'number', cell: (it) => percent(it.requests / total.requests) },
    { title: 'Errors/s', kind: 'number', cell: (it) => rate(perSecond(it.errors)) },
    { title: 'In/s', kind: 'number', cell: (it) => bytes(perSecond(it.bytes_received)) },
    { title: 'Out/s', kind: 'number', cell: (it) => bytes(perSecond(it.bytes_sent)) },
    { title: 'Mean time', kind: 'number', cell: (it) => span(it.duration_us / it.requests / 1e6) },
  ];
  return table('Load', columns, [...top.slice(0, ROWS), total]);
}

/** @param {TraceReport} report */
const warnings = (report) => [
  ...report.missing_nodes.map((node) => `Requests are missing from ${node}.`),
  ...report.slow_disks.map((it) => `A ${it.kind.replace('_', ' ')} took ${span(it.duration_us / 1e6)} on ${it.node}:${it.disk}.`),
].map((text) => h('p.notice.warn', null, text));

/** @param {{root: HTMLElement, parameters: Record<string, string>, every: Function}} page */
export async function show(page) {
  const by = Object.hasOwn(GROUPINGS, page.parameters.by) ? page.parameters.by : 'bucket';
  const sort = ORDERS.find((it) => it.value === page.parameters.sort)?.value ?? 'requests';
  const tabs = Object.entries(GROUPINGS).map(([name, label]) => h('a', { href: to('top', { by: name, sort }), 'aria-current': name === by && 'page' }, label));
  /** @param {{target: HTMLSelectElement}} event */
  const onchange = ({ target }) => { location.hash = to('top', { by, sort: target.value }); };
  const content = h('div.stack');
  fill(page.root, heading('Load'),
    h('div.account-bar', null, h('nav.tabs', { 'aria-label': 'Group by' }, tabs), field({ label: 'Order', options: ORDERS, value: sort, onchange })), content);
  await page.every(2000, async () => {
    const report = await admin('POST', 'trace', { session: SESSION, by, sort });
    update(content, card('Requests on all nodes', { line: `quorate top --by ${by} --sort ${sort}` }, load(report, by), warnings(report)));
  });
}
