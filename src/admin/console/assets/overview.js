// The cluster at a glance: its health and what to do about it, its nodes, and the last hour.

import { admin } from './api.js';
import { drawBackup } from './backup.js';
import { drawMigration } from './migration.js';
import { HEALTH, countInSync, downMembers, isSole, lastStatus, onStatus } from './cluster.js';
import { fill, h, update } from './dom.js';
import { NONE, bytes, count, counted, percent, span } from './format.js';
import { healingBadges, healingStates, isOut } from './healing.js';
import { trafficPlots } from './plots.js';
import { to } from './routes.js';
import { NO_STORAGE, diskOf, notices, replaceButtons, serverCards } from './servers.js';
import { timeButton } from './time.js';
import { drawUpgrade } from './upgrade.js';
import { actions, advice, badge, bar, button, card, heading, note, problem, sentence, table, toastError } from './widgets.js';

const sum = (items, amount) => items.reduce((total, item) => total + (amount(item) ?? 0), 0);
const isMember = (node) => ['member', 'leaving'].includes(node.member);

/** The findings that follow from replicas that are down or are being rebuilt. */
const CONSEQUENCES = ['PARTITION_UNAVAILABLE', 'NO_STRONG_QUORUM', 'NO_METADATA_QUORUM', 'UNDER_REPLICATED', 'OBJECTS_UNREADABLE', 'OBJECTS_DEGRADED', 'NOT_PROVEN', 'BYTES_MISSING'];

/**
 * Groups the findings into causes with their effects, by the rules of `quorate status` (src/cli/findings.rs). The causes
 * take the place of the most urgent finding of their group.
 */
function grouped(findings) {
  const withCodes = (...codes) => findings.filter((it) => codes.includes(it.code));
  const [outage] = withCodes('UNDER_REPLICATED');
  const down = withCodes('NODE_DOWN', 'SERVER_DOWN', 'DISK_DOWN').filter((cause) => outage || withCodes('NODE_OUT').some((it) => it.next === cause.next));
  const causes = down.length || outage ? down : withCodes('REBUILDING', 'NO_VOTE');
  const follows = (it) => CONSEQUENCES.includes(it.code) || [outage, ...down].some((cause) => cause?.next === it.next);
  const effects = findings.filter((it) => causes.length && !causes.includes(it) && follows(it));
  const first = findings.find((it) => causes.includes(it) || effects.includes(it));
  return findings.flatMap((it) => (it === first ? { causes, effects } : causes.includes(it) || effects.includes(it) ? [] : { causes: [it], effects: [] }));
}

const statement = ({ code, level, summary }) => h('p', null, badge(code, HEALTH[level].tone), ' ', sentence(summary),
  ['OBJECTS_UNREADABLE', 'OBJECTS_DEGRADED'].includes(code) && [' ', h('a', { href: to('integrity') }, 'List the objects')]);

/** Each cause keeps its remedy. Only causes that share a remedy show it once, after the last of them. */
function findingGroup({ causes, effects }, storage) {
  const isCritical = (it) => it.level === 'HEALTH_CRITICAL';
  const [urgent, others] = [effects.filter(isCritical), effects.filter((it) => !isCritical(it))];
  const remedy = ({ next }, place) => next !== causes[place + 1]?.next && [advice(next), replaceButtons(storage, next)];
  return h('li', null, causes.map((it, place) => [statement(it), remedy(it, place)]), urgent.map(statement),
    others.length > 0 && h('details', null, h('summary', null, counted(others.length, urgent.length ? 'further consequence' : 'consequence')), h('div.stack.tight', null, others.map(statement))));
}

function health({ health: { level, findings }, nodes, next, without_quorum: shortfall }, storage, /** @type {string} */ unit) {
  const { word, tone } = HEALTH[level];
  // The node's summary counts past verifications, which would contradict the tile during an outage.
  const members = nodes.filter(isMember);
  const up = members.filter((node) => node.liveness === 'up').length;
  const isServing = up < members.length && level === 'HEALTH_WARN' && !shortfall.strong.partitions.length && !findings.some((it) => it.code === 'OBJECTS_UNREADABLE');
  return h('section.card.verdict', { class: tone, 'aria-label': 'Health' },
    h('p', null, h('strong', null, word), h('span.note', null, `${up}/${members.length} ${unit}s up`, isServing && ' · reads and writes continue')),
    findings.length > 0 && h('ul.findings', null, grouped(findings).map((it) => findingGroup(it, storage))),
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

/** The figures of a single machine, whose operator needs no ring and no layout. */
function soleFigures({ nodes, without_quorum: shortfall }, { servers, summary }, buckets) {
  const members = nodes.filter(isMember);
  const down = members.filter((node) => node.liveness !== 'up').length;
  const isFull = members.some((node) => ['nearfull', 'full'].includes(node.disk));
  const tolerated = summary?.now?.survives?.disks;
  const isReduced = summary?.now?.weakest.length > 0;
  const scheme = summary?.code ? `erasure code ${summary.code}` : counted(summary?.replicas, 'replica');
  const protection = tolerated ? [isReduced ? 'reduced' : scheme, `survives the loss of ${counted(tolerated, isReduced ? 'more disk' : 'disk')}`]
    : ['none', 'a failed disk can lose data'];
  const unready = servers.flatMap((it) => it.disks).filter((it) => it.is_member && !['ok', 'nearfull', 'full', 'leaving'].includes(it.state)).length;
  const diskState = down ? `${counted(down, 'disk')} down` : unready ? `${counted(unready, 'disk')} not ready` : 'all disks are working';
  return h('div.figures', null,
    figure('Free space', bytes(summary?.free ?? sum(members, (node) => node.free)), summary ? `of ${bytes(summary.usable)} usable` : 'on all disks', to('disks'), isFull && 'warn'),
    servers.length ? figure('Disks up', `${members.length - down} of ${members.length}`, diskState, to('disks'),
      shortfall.all.partitions.length ? 'bad' : down + unready > 0 && 'warn') : figure('Used', bytes(sum(members, (node) => node.used)), 'by objects and metadata', to('disks')),
    figure('Protection', ...protection, to('disks'), isReduced && 'warn'),
    figure('Buckets', count(buckets?.length), 'browse and upload objects', to('buckets')));
}

/** The steps from an empty store to a working application. */
function nextSteps(page, buckets) {
  // The dialogs are loaded on demand, because this is the first page.
  const createBucket = async () => (await import('./buckets.js')).createBucket(page);
  const createApplicationKey = async () => (await import('./application-key.js')).createApplicationKey();
  const act = (action) => () => action().then((done) => done && page.reload(), toastError);
  const step = (text, control) => h('div.step', null, note(text), actions(control));
  return card('Next steps', {},
    step(buckets.length ? 'Use a separate bucket for each application.' : 'There are no buckets yet. Create one to store objects.', button('Create bucket', act(createBucket))),
    step('Give an application access to one bucket, and copy the settings for its S3 client.', button('Create access key', act(createApplicationKey))));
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
  let buckets = null;
  let storage = await admin('GET', 'storage').catch(() => NO_STORAGE);
  const title = h('div');
  const draw = ({ status, error }) => {
    const ordinary = status?.nodes.filter((/** @type {{ name: string }} */ it) => !diskOf(storage, it)) ?? [];
    const unit = ordinary.length ? 'node' : 'disk';
    const isAlone = status && isSole(status, storage);
    const servers = serverCards(storage, error ? [] : status.health.findings.map((it) => it.next));
    page.title(isAlone ? 'Overview' : 'Cluster');
    update(title, heading(isAlone ? 'Overview' : 'Cluster'));
    // What was healthy when the node last answered is not called so now.
    update(top, error ? problem(error) : health(status, storage, unit),
      isAlone ? [soleFigures(status, storage, buckets), buckets && nextSteps(page, buckets), servers.disks, notices(storage)] : [notices(storage), status && figures(status, inSync, unit)]);
    update(nodes, servers.redundancy, !isAlone && [servers.disks, ordinary.length > 0 && nodeTable(ordinary, hints, healing)]);
    page.root.classList.toggle('stale', Boolean(error));
  };
  const listBuckets = async () => {
    if (isSole(await lastStatus(), storage)) buckets = await admin('GET', 'buckets').catch(() => buckets);
  };
  fill(page.root, title, top, migration, card('Traffic', {}, plots.element), nodes, backup, upgrade);
  await page.every(10000, listBuckets);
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
