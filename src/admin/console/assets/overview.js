// The cluster at a glance: its health and what to do about it, its nodes, and the last hour.

import { admin } from './api.js';
import { drawBackup } from './backup.js';
import { drawMigration } from './migration.js';
import { HEALTH, countInSync, downMembers, lastStatus, onStatus } from './cluster.js';
import { fill, h, update } from './dom.js';
import { NONE, bytes, count, counted, percent, span } from './format.js';
import { healingBadges, healingStates, isOut } from './healing.js';
import { trafficPlots } from './plots.js';
import { to } from './routes.js';
import { NO_STORAGE, diskOf, notices, serverCards } from './servers.js';
import { timeButton } from './time.js';
import { drawUpgrade } from './upgrade.js';
import { advice, badge, bar, card, heading, problem, sentence, table } from './widgets.js';

const sum = (items, amount) => items.reduce((total, item) => total + (amount(item) ?? 0), 0);
const isMember = (node) => ['member', 'leaving'].includes(node.member);

function finding({ code, level, summary, next }) {
  return h('li', null, h('p', null, badge(code, HEALTH[level].tone), ' ', sentence(summary)), advice(next));
}

/** @type {(it: any, place: number, all: { next: string }[]) => any} */
const withoutRepeatedAdvice = (it, place, all) => (all.findIndex(({ next }) => next === it.next) < place ? { ...it, next: '' } : it);

function health({ health: { level, findings }, nodes, next }, /** @type {string} */ unit) {
  const { word, tone } = HEALTH[level];
  // The node's summary counts past verifications, which would contradict the tile during an outage.
  const members = nodes.filter(isMember);
  const shown = `${members.filter((node) => node.liveness === 'up').length}/${members.length} ${unit}s up`;
  return h('section.card.verdict', { class: tone, 'aria-label': 'Health' },
    h('p', null, h('strong', null, word), h('span.note', null, shown)),
    findings.length > 0 && h('ul.findings', null, findings.map(withoutRepeatedAdvice).map(finding)),
    timeButton(findings),
    !findings.some((it) => it.next === next) && advice(next));
}

function figure(label, value, detail, href, tone) {
  return h('a.card.figure', { href, class: tone }, h('span.note', null, label), h('strong', null, value), h('span.note', null, detail));
}

/** `inSync` is the count for the nodes that are down now, or null until that count has arrived. */
function syncFigure(status, inSync, /** @type {string} */ unit) {
  const { redundancy: proofs, without_quorum: { all: { partitions: unavailable } } } = status;
  const [down, oldest] = [downMembers(status).length, proofs?.oldest_proof_seconds];
  const detail = unavailable.length ? `${count(unavailable.length)} without a quorum` : down ? `replicas on ${counted(down, unit)} are down`
    : oldest == null ? 'some not yet verified' : `oldest verification ${span(oldest)} ago`;
  return figure('Partitions in sync', proofs ? `${count(down ? inSync : proofs.proven)} of ${count(proofs.partitions)}` : NONE, detail, to('repair'),
    unavailable.length ? 'bad' : down > 0 && 'warn');
}

function figures(status, inSync, /** @type {string} */ unit) {
  const { nodes, layout_version: version, plan, without_quorum: shortfall } = status;
  const members = nodes.filter(isMember);
  const down = members.filter((node) => node.liveness !== 'up');
  const isFull = members.some((node) => node.disk !== 'ok');
  const silent = members.filter((node) => node.capacity && node.used == null).length;
  return h('div.figures', null,
    figure(unit === 'disk' ? 'Disks up' : 'Nodes up', `${members.length - down.length} of ${members.length}`,
      down.length ? `${down.length > 3 ? counted(down.length, unit) : down.map((node) => node.name).join(', ')} down` : `in ${counted(new Set(members.map((node) => node.zone)).size, 'zone')}`,
      to('ring'), shortfall.all.partitions.length ? 'bad' : down.length > 0 && 'warn'),
    syncFigure(status, inSync, unit),
    figure('Used', bytes(sum(members, (node) => node.used)),
      silent ? `without ${counted(silent, unit)} that did not report` : `of ${bytes(sum(members, (node) => node.capacity))}, including replicas`, to('disks'), isFull && 'warn'),
    figure('Layout', version ? `version ${version}` : 'not initialized',
      plan ? `partitions moved: ${count(plan.done)} of ${count(plan.partitions)}` : 'no rebalance in progress', to('layout'), plan && down.length > 0 && 'warn'));
}

function state(node, healing) {
  return h('span.badges', null, node.liveness === 'up' ? badge('up', 'good') : badge('down', 'bad'),
    node.member !== 'member' && badge(node.member, 'info'),
    node.disk !== 'ok' && badge(`disk ${node.disk}`, node.disk === 'nearfull' ? 'warn' : 'bad'),
    node.rebuilding && badge(`rebuilding ${node.rebuilding.done}/${node.rebuilding.total}`, 'warn'),
    !node.votes && badge('not voting', 'warn'), healingBadges(healing));
}

function use(node, healing) {
  if (!node.capacity) return isOut(healing) ? NONE : 'gateway';
  return h('span.meter', null, bar(node.used, node.capacity, `Storage usage of ${node.name}`), `${bytes(node.used)} of ${bytes(node.capacity)}`);
}

function nodeTable(nodes, report, healing) {
  const known = (node) => count(sum(report.hints.filter((it) => it.kept_for === node.name), (it) => it.rows));
  // No node keeps hints for itself, and a silent one may keep some for all others.
  const waiting = (node) => (!report ? NONE : `${report.unheard.some((name) => name !== node.name) ? '≥ ' : ''}${known(node)}`);
  const offset = ({ clock_offset_ms: ms }) => (ms == null ? NONE : `${ms > 0 ? '+' : ''}${ms} ms`);
  return card('Nodes', { line: 'quorate status' }, table('Nodes', [
    { title: 'Node', kind: 'name', cell: (node) => h('a', { href: to('ring', { node: node.node_id }) }, node.name) },
    { title: 'State', cell: (node) => state(node, healing.get(node.node_id)) },
    { title: 'Zone', cell: (node) => node.zone },
    { title: 'Usage', cell: (node) => use(node, healing.get(node.node_id)) },
    { title: 'Free space', kind: 'number', cell: (node) => bytes(node.free) },
    { title: 'Ring share', kind: 'number', cell: (node) => percent(node.owns) },
    { title: 'Hints', kind: 'number', cell: waiting },
    { title: 'Clock offset', kind: 'number', cell: offset },
    { title: 'Uptime', kind: 'number', cell: (node) => (node.liveness === 'up' ? span(node.uptime_seconds) : NONE) },
    { title: 'Address', cell: (node) => node.address },
    { title: 'Version', cell: (node) => node.software_version || NONE },
  ], nodes));
}

export async function show(page) {
  const [top, nodes, plots] = [h('div.stack'), h('div.stack'), trafficPlots()];
  const [migration, backup, upgrade] = [h('div'), h('div'), h('div')];
  let hints = null;
  let healing = new Map();
  let inSync = null;
  let storage = await admin('GET', 'storage').catch(() => NO_STORAGE);
  const draw = ({ status, error }) => {
    const ordinary = status?.nodes.filter((/** @type {{ name: string }} */ it) => !diskOf(storage, it)) ?? [];
    const unit = ordinary.length ? 'node' : 'disk';
    // What was healthy when the node last answered is not called so now.
    update(top, error ? problem(error) : health(status, unit), notices(storage), status && figures(status, inSync, unit));
    update(nodes, serverCards(storage), ordinary.length > 0 && nodeTable(ordinary, hints, healing));
    page.root.classList.toggle('stale', Boolean(error));
  };
  fill(page.root, heading('Cluster'), top, migration, card('Cluster traffic', {}, plots.element), nodes, backup, upgrade);
  draw({ status: await lastStatus() });
  onStatus(page.signal, draw);
  // The status tells when the node is silent, so these need not.
  page.every(5000, () => admin('GET', 'hints').then((report) => { hints = report; }, () => { hints = null; }));
  page.every(5000, () => healingStates().then((states) => { healing = states; }));
  page.every(2000, () => admin('GET', 'storage').then((report) => { storage = report; }, () => {}));
  page.every(5000, () => drawBackup(backup));
  page.every(5000, () => drawMigration(migration));
  page.every(5000, () => drawUpgrade(upgrade));
  page.every(2000, async () => {
    const status = await lastStatus();
    inSync = downMembers(status).length ? await countInSync(status).catch(() => null) : null;
  });
  await page.every(5000, () => admin('GET', 'traffic').then(plots.draw, () => {}));
}
