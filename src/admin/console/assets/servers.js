// The servers that run one node for each disk, with the usable space and the failures that the cluster survives.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { h } from './dom.js';
import { NONE, bytes, counted } from './format.js';
import { actions, advice, badge, bar, button, card, facts, note, problem, sentence, table } from './widgets.js';

/**
 * @typedef {{ path: ?string, node: string, is_up: boolean, state: string, reason: ?string, next: ?string, total: ?number,
 *   used: ?number, free: ?number }} Disk
 * @typedef {{ disks: number, servers: number, zones: number }} Failures
 * @typedef {{ code: ?string, replicas: number, usable: number, free: ?number, requests: Failures, large_objects: Failures, small_objects: Failures, protection?: ?Protection, now?: ?{ survives: ?Failures, weakest: string[] } }} Summary
 * @typedef {{ server: ?string, servers: { name: string, disks: Disk[] }[], summary: ?Summary,
 *   notices: { code: string, summary: string, next: string }[] }} Storage
 */

/** @type {Storage} */
export const NO_STORAGE = { server: null, servers: [], summary: null, notices: [] };

/** @type {Record<string, string>} */
const TONES = { ok: 'good', nearfull: 'warn', rebuilding: 'warn', starting: 'warn', leaving: 'info', waiting: 'info', removed: 'info', unused: 'info' };

/** @type {(storage: Storage, node: { name: string }) => Disk | undefined} */
export const diskOf = ({ servers }, { name }) => servers.flatMap((it) => it.disks).find((it) => it.node === name);

/** @param {Failures} failures */
export const survived = ({ disks, servers, zones }) => [disks && counted(disks, 'disk'), servers && counted(servers, 'server'), zones && counted(zones, 'zone')]
  .filter(Boolean).join(' or ') || 'no failure';

/** @param {Storage} storage */
export const notices = (storage) => storage.notices.map((it) => h('div.notice.info', null, h('p', null, badge(it.code, 'info'), ' ', sentence(it.summary)), advice(it.next)));

/** @typedef {{ disks: number, weaker_objects: number | null, weaker_buckets: number, weaker_classes: string[], is_registry_weaker: boolean }} Protection */

/** @param {Protection} protection */
const lessProtected = ({ weaker_objects: objects, weaker_buckets: buckets, weaker_classes: classes, is_registry_weaker: isRegistryWeaker }) => [
  objects === null ? 'older objects, which are being counted' : objects && counted(objects, 'object'),
  buckets && counted(buckets, 'bucket'),
  isRegistryWeaker && 'bucket settings and credentials',
  ...classes.map((name) => `the class ${name}`),
].filter(Boolean).join('; ') || 'nothing';

/** @param {Summary} summary */
const summaryCard = ({ now, protection, requests, ...summary }) => card('Redundancy', {}, facts({
  'Usable space': bytes(summary.usable),
  'Free space': bytes(summary.free),
  Protection: summary.code ? `erasure code ${summary.code}` : counted(summary.replicas, 'replica'),
  ...(now && { 'All data now survives': now.survives ? survived(now.survives) : 'no failure, and some may be unreadable' }),
  ...(now?.weakest.length && { 'Weakest data': now.weakest.join('; ') }),
  ...(protection ? {
    'Everything stays readable without': survived({ ...requests, disks: protection.disks }),
    'Writes continue without': survived(requests),
    'Less protected': lessProtected(protection),
  } : {
    'Requests and new writes survive': survived(requests),
    'Data of large objects survives': survived(summary.large_objects),
    'Unpacked small objects survive': survived(summary.small_objects),
  }),
}), note('The last three lines describe a default bucket in a healthy cluster.'));

/** @type {{ title?: string, kind?: string, cell: (disk: Disk) => unknown }[]} */
const COLUMNS = [
  { title: 'Disk', kind: 'name prose', cell: (it) => it.path ?? it.node },
  { title: 'State', cell: (it) => badge(it.state, TONES[it.state] ?? 'bad') },
  { title: 'Usage', cell: (it) => (it.total && it.used != null ? h('span.meter', null, bar(it.used, it.total, `Usage of ${it.node}`), `${bytes(it.used)} of ${bytes(it.total)}`) : NONE) },
  { title: 'Free space', kind: 'number', cell: (it) => bytes(it.free) },
  { title: 'Node', kind: 'wide-only', cell: (it) => it.node || NONE },
];

/** @type {(disks: Disk[], shown: string[]) => unknown} */
const remedies = (disks, shown) => disks.filter((disk, place) => disk.next && !shown.includes(disk.next) && disks.findIndex((it) => it.next === disk.next) === place)
  .map((it) => h('div.notice', { class: TONES[it.state] ?? 'bad' }, h('p', null, `${it.path ?? it.node}: ${it.reason ?? it.state}`), advice(it.next)));

/** @param {Disk} disk */
async function replace({ node, path }) {
  /** @type {() => Promise<string[]>} */
  const dangers = async () => (await admin('GET', `nodes/${node}/rebuild`)).dangers;
  const shown = await dangers().catch((error) => tell(`Replace ${path}`, problem(error)));
  if (!shown) return;
  const isDangerous = shown.length > 0;
  await ask({
    title: `Replace ${path}`, action: 'Replace', isDangerous,
    text: [h('p', null, 'Mount an empty disk at this directory first. Its data is restored from the other disks, and the old disk cannot be used again.'),
      shown.map((it) => h('p.notice.bad', null, sentence(it)))],
    fields: [isDangerous && { label: 'I understand the risks and want to continue', name: 'force', type: 'checkbox', required: true }],
    line: () => sh`quorate disk replace ${path} ${[isDangerous && '--force']}`,
    run: async () => {
      if ((await dangers()).some((it) => !shown.includes(it))) throw new Error('the replacement has new risks: close this dialog and review them');
      await admin('POST', 'server/disks', { replace: path });
    },
  });
}

const add = () => ask({
  title: 'Add a disk', action: 'Prepare', text: 'The empty disk then waits on the Layout page, where you add it and review the plan.',
  fields: [{ label: 'Directory', name: 'path', required: true }],
  line: (/** @type {{ path: string }} */ { path }) => sh`quorate disk add ${path}`,
  run: (/** @type {{ path: string }} */ { path }) => admin('POST', 'server/disks', { add: path }),
});

/** Only the server that has a disk can replace it. @type {typeof COLUMNS} */
const OWN_COLUMNS = [...COLUMNS, { kind: 'offers', cell: (it) => actions(!it.is_up && it.node && button('Replace', () => replace(it), { class: 'quiet' })) }];

/**
 * Returns the buttons that replace those failed disks of this server whose remedy is `next`.
 * @type {(storage: Storage, next: string) => unknown}
 */
export function replaceButtons({ server, servers }, next) {
  const disks = servers.find((it) => it.name === server)?.disks.filter((it) => it.next === next && !it.is_up && it.node && it.state !== 'starting') ?? [];
  return disks.length > 0 && h('div.badges', null, disks.map((it) => button(disks.length > 1 ? `Replace ${it.path}` : 'Replace disk', () => replace(it), { class: 'primary' })));
}

/**
 * Returns the card about redundancy and the cards of the servers, which omit the remedies in `shown`.
 * @type {(storage: Storage, shown?: string[]) => { redundancy: unknown, disks: unknown[] }}
 */
export const serverCards = ({ server, servers, summary }, shown = []) => ({
  redundancy: servers.length > 0 && summary && summaryCard(summary),
  disks: servers.map(({ name, disks }) => card(`Server ${name}`, { line: 'quorate disk list', controls: name === server && button('Add disk', add) },
    table(`Disks of ${name}`, name === server ? OWN_COLUMNS : COLUMNS, disks), remedies(disks, shown))),
});
