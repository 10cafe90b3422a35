// The sites: their reachability, the state of their registries, and the choice of the principal.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE, count, span } from './format.js';
import { conflictsCard, placementsCard } from './placements.js';
import { actions, badge, button, card, empty, heading, note, table } from './widgets.js';

/**
 * @typedef {{ name: string, endpoints: string[], local: boolean, principal: boolean, reachable: boolean, error: ?string,
 *   round_trip_ms: ?number, registry_age_seconds: ?number, unapplied: string[], lost_changes: string[], home_buckets: number,
 *   copy_buckets: number }} Site
 * @typedef {{ sites: Site[], term: number, handover_from: ?string, disabled_keys: string[] }} Report
 * @typedef {(label: string, action: () => Promise<unknown>, more?: object) => Element} ActionButton
 * @typedef {Record<string, any>} Values The contents of a form.
 */
/**
 * @template Row
 * @typedef {{ title?: string, kind?: string, cell: (row: Row) => unknown }[]} Columns
 */

/** The age in seconds up to which a registry counts as in sync, because nodes compare at intervals. */
const IN_SYNC_SECONDS = 15;

/** @param {string} name */
const path = (name) => `sites/${encodeURIComponent(name)}`;
/** @param {string} text */
const urls = (text) => text.split(/[\s,]+/).filter(Boolean);

/** @param {boolean} isFirst */
const add = (isFirst) => ask({
  title: 'Add site',
  text: 'Run "quorate site invite" at the other cluster, and paste its output here. Both clusters will share their buckets, identities and settings.',
  fields: [
    { name: 'name', label: 'Name of the new site', required: true },
    { name: 'url', label: 'S3 endpoints of the new site', help: 'Separate several URLs with spaces.', required: true },
    { name: 'invitation', label: 'Invitation', type: 'password', required: true },
    isFirst && { name: 'local', label: 'Name of this site', value: 'main', required: true },
    isFirst && { name: 'localUrl', label: 'S3 endpoints of this site', help: 'The default is the HTTP port of each node.' },
  ],
  action: 'Add site',
  run: (/** @type {Values} */ { name, url, invitation, local, localUrl }) => admin('POST', 'sites', {
    site: { name, endpoints: urls(url) }, invitation, local: isFirst ? { name: local, endpoints: urls(localUrl) } : null,
  }),
});

/** @param {Site} site */
const promote = ({ name }) => ask({
  title: `Promote ${name}`,
  text: 'The site will decide bucket names, identities and settings. The homes of buckets do not change.',
  fields: [{ name: 'force', type: 'checkbox', label: 'Proceed if the current principal is unreachable, and lose its latest changes' }],
  action: 'Promote',
  line: (/** @type {Values} */ { force }) => sh`quorate site promote ${name} ${[force && '--force']}`,
  run: (/** @type {Values} */ { force }) => admin('POST', `${path(name)}/promote`, { force }),
});

/** @param {Site} site */
const remove = ({ name }) => ask({
  title: `Remove ${name}`,
  text: 'The site will continue as a separate cluster. It must not store any bucket. It keeps the access keys of all replication targets, so rotate them afterwards.',
  action: 'Remove',
  isDangerous: true,
  line: () => sh`quorate site remove ${name}`,
  run: () => admin('DELETE', path(name)),
});

const acknowledge = () => ask({
  title: 'Acknowledge lost changes',
  text: 'This site will stop reporting the changes. Repeat the ones that you need first.',
  action: 'Acknowledge',
  line: () => 'quorate site acknowledge',
  run: () => admin('DELETE', 'site/lost-changes'),
});

/**
 * @param {Site} site
 * @param {Site[]} sites
 */
function registry({ reachable, registry_age_seconds: age, unapplied }, sites) {
  if (!reachable) return NONE;
  if (age == null) return badge('not synced', 'warn');
  if (age <= IN_SYNC_SECONDS && sites.some((it) => it.principal && !it.reachable)) return badge('unknown', 'warn');
  return age <= IN_SYNC_SECONDS && !unapplied.length ? badge('in sync', 'good') : badge(`${span(age)} behind`, 'warn');
}

/** @param {Site} site */
const state = ({ local, reachable, error }) => (reachable ? badge(local ? 'local' : 'reachable', 'good') : [badge('unreachable', 'bad'), ` ${error}`]);

/** @type {(report: Report, does: ActionButton) => Element} */
const sitesCard = ({ sites, term, handover_from: former }, does) => card('Sites', { line: 'quorate site list' }, table('Sites', /** @type {Columns<Site>} */ ([
  { title: 'Site', kind: 'name', cell: (it) => [it.name, ' ', it.principal && badge('principal', 'info')] },
  { title: 'State', kind: 'prose', cell: state },
  { title: 'Round trip', kind: 'number', cell: (it) => (it.round_trip_ms == null ? NONE : `${count(it.round_trip_ms)} ms`) },
  { title: 'Registry', cell: (it) => registry(it, sites) },
  { title: 'Home of', kind: 'number', cell: (it) => count(it.home_buckets) },
  { title: 'Copies', kind: 'number', cell: (it) => count(it.copy_buckets) },
  { title: 'Endpoints', cell: (it) => h('div', null, it.endpoints.map((url) => h('div', null, url))) },
  { kind: 'offers', cell: (it) => !it.principal && actions(does('Promote', () => promote(it), { class: 'quiet' }), does('Remove', () => remove(it), { class: 'quiet' })) },
]), sites), former && h('p.notice.warn', null, `Settings are frozen until the principal has copied the registry of ${former}.`),
note(`The principal decides bucket names, identities and settings. Its term is ${term}.`));

/** @type {(report: Report, does: ActionButton) => unknown} */
function problemsCard({ sites, disabled_keys: disabled }, does) {
  const rows = [
    ...sites.flatMap(({ name, unapplied, lost_changes: lost }) => [
      ...unapplied.map((text) => ({ name, kind: 'Not applied', text })),
      ...lost.map((text) => ({ name, kind: 'Lost change', text })),
    ]),
    ...disabled.map((text) => ({ name: sites.find((it) => it.local)?.name ?? NONE, kind: 'Disabled access key', text })),
  ];
  const controls = sites.some((it) => it.local && it.lost_changes.length) && [does('Acknowledge', acknowledge)];
  return rows.length > 0 && card('Differences between sites', { controls }, table('Differences between sites', /** @type {Columns<Values>} */ ([
    { title: 'Site', kind: 'name', cell: (it) => it.name },
    { title: 'Kind', cell: (it) => it.kind },
    { title: 'Entry', kind: 'prose', cell: (it) => it.text },
  ]), rows));
}

/** @param {any} page */
export async function show(page) {
  const content = h('div.stack');
  let isFirst = true;
  /** @type {ActionButton} */
  const does = (label, action, more) => button(label, async () => (await action()) && refresh(), more);
  fill(page.root, heading('Sites', does('Add site', () => add(isFirst), { class: 'primary' })), content);
  /** @type {() => unknown} */
  const refresh = await page.every(3000, async () => {
    /** @type {Report} */
    const report = await admin('GET', 'sites');
    isFirst = !report.sites.length;
    const [placements, { conflicts }] = isFirst ? [[], { conflicts: [] }] : await Promise.all([admin('GET', 'placements'), admin('GET', 'conflicts')]);
    update(content, isFirst ? empty('This cluster has no sites', note('Sites are clusters that share buckets, identities and settings.')) : sitesCard(report, does),
      problemsCard(report, does), placementsCard(placements, report.sites.map((it) => it.name), does), conflictsCard(conflicts));
  });
}
