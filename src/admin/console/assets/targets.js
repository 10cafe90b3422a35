// The targets that buckets send events and replicas to, with their backlogs.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE, counted, moment, span } from './format.js';
import { to } from './routes.js';
import { actions, badge, button, card, empty, facts, heading, note, pasteable, table, toast, toastError } from './widgets.js';

/**
 * @typedef {{ bucket: string, purpose: string, pending: number, last_error: ?string }} Use
 * @typedef {{ name: string, arn: string, kind: string, url: string, bucket: ?string, region: ?string, access_key_id: ?string,
 *   has_auth_token: boolean, has_ca: boolean, allow: string[], owners: string[], format: string, backlog_limit: number, overflow: string,
 *   created_unix_ms: number, used_by: Use[], pending: number, lag_seconds: number, last_error: ?string,
 *   unresponsive_nodes: string[], proxy: ?string, has_session_token: boolean, credentials_file: ?string, profile: ?string,
 *   web_identity_token_file: ?string, role_arn: ?string, sts_url: ?string, read_only: boolean, disabled: boolean, incomplete_buckets: string[] }} Target
 * @typedef {Record<string, string>} Values
 */

const REFRESH_MILLISECONDS = 2000;

/**
 * The text that a displayed command has in place of a value that may be secret or long.
 * @type {Values}
 */
const STAND_INS = { secret_access_key: 'env:SECRET_ACCESS_KEY', auth_token: 'env:AUTH_TOKEN', session_token: 'env:SESSION_TOKEN', ca_pem: 'ca.pem' };

/** The settings that a form shows with their current values, and that an emptied field removes. */
const REMOVABLE = ['access_key_id', 'credentials_file', 'profile', 'web_identity_token_file', 'role_arn', 'sts_url', 'proxy', 'read_only'];

/** @type {(target: Target) => string} */
const path = ({ name }) => `targets/${encodeURIComponent(name)}`;

/** @type {(url: string) => string} */
const shownUrl = (url) => (/@|^https?:\/\/[^/?]*(\/.|\?)/.test(url) ? 'env:TARGET_URL' : url);

/**
 * Returns the values of a form that a request must carry. Any other empty field keeps its default or its current value.
 * @type {(values: Values, now?: Record<string, any>) => [string, string][]}
 */
const changes = (values, now) => Object.entries(values).filter(([name, value]) => (REMOVABLE.includes(name) ? (value || '') !== (now?.[name] || '') : value));

/** @type {(change: [string, string]) => string[]} */
function flag([name, value]) {
  if (name === 'name' || name === 'url') return [];
  if (name === 'read_only') return [value ? '--read-only' : '--no-read-only'];
  if (name === 'proxy') return value ? ['--proxy', value.includes('@') ? 'env:PROXY_URL' : value] : ['--no-proxy'];
  return [name === 'ca_pem' ? '--ca-file' : `--${name.replaceAll('_', '-')}`, STAND_INS[name] ?? (name === 'allow' ? value.replaceAll(' ', '') : value)];
}

/** @type {(values: Values, now?: Target) => string[]} */
const flags = (values, now) => changes(values, now).flatMap(flag);

/** @type {(values: Values, now?: Target) => object} */
function requestOf({ allow, backlog_limit: limit, ...texts }, now) {
  const entries = allow.split(',').map((it) => it.trim()).filter(Boolean);
  // Sending the list again would admit new owners of its names.
  const changed = entries.join() === now?.allow.join() ? undefined : entries;
  return { ...Object.fromEntries(changes(texts, now)), allow: changed, backlog_limit: limit ? Number(limit) : undefined };
}

/** @type {(isS3: boolean, now?: Target) => object[]} */
function fields(isS3, now) {
  const [required, placeholder] = [!now, now && 'unchanged'];
  const help = isS3 ? 'The S3 endpoint, such as https://s3.example.org.'
    : 'https://HOST/PATH, kafka://HOST:9092/TOPIC, nats://HOST:4222/SUBJECT or amqp://USER:PASSWORD@HOST:5672/VHOST?queue=QUEUE';
  const own = isS3 ? [
    { label: 'Bucket', name: 'bucket', required: true, value: now?.bucket }, { label: 'Region', name: 'region', value: now?.region, placeholder: 'us-east-1' },
    { label: 'Access key ID', name: 'access_key_id', value: now?.access_key_id, help: 'Give an access key, a credentials file or a web identity.' },
    { label: 'Secret access key', name: 'secret_access_key', type: 'password', placeholder },
    { label: 'Session token', name: 'session_token', type: 'password', placeholder: placeholder ?? 'optional' },
    { label: 'Credentials file', name: 'credentials_file', value: now?.credentials_file, placeholder: 'a path on every node' },
    { label: 'Profile', name: 'profile', value: now?.profile, placeholder: 'default' },
    { label: 'Web identity token file', name: 'web_identity_token_file', value: now?.web_identity_token_file, placeholder: 'a path on every node' },
    { label: 'Role ARN', name: 'role_arn', value: now?.role_arn }, { label: 'STS URL', name: 'sts_url', value: now?.sts_url },
    { label: 'Read-only, for imports', name: 'read_only', type: 'checkbox', value: now?.read_only },
  ] : [
    { label: 'Token', name: 'auth_token', type: 'password', placeholder: placeholder ?? 'optional; for webhooks and NATS' },
    { label: 'Event format', name: 'format', value: now?.format, options: [{ value: 'minio', label: 'MinIO' }, { value: 'aws', label: 'Amazon S3' }] },
    { label: 'Backlog limit', name: 'backlog_limit', type: 'number', min: 1, value: now?.backlog_limit, placeholder: '1000000' },
    { label: 'At the limit', name: 'overflow', value: now?.overflow, options: [{ value: 'block', label: 'reject writes' }, { value: 'drop', label: 'drop events' }] },
  ];
  return [{ label: 'URL', name: 'url', required, placeholder: now?.url, help }, ...own,
    { label: 'HTTP proxy', name: 'proxy', value: now?.proxy, placeholder: 'none', help: 'http://[USER:PASSWORD@]HOST:PORT. When you change it, enter the password again.' },
    { label: 'Allowed buckets', name: 'allow', required: true, value: now?.allow.join(', '),
      help: 'Names, patterns such as logs-*, or account:ACCOUNT, separated by commas. Enter * to let every account use this target.' },
    { label: 'CA certificates (PEM)', name: 'ca_pem', type: 'textarea', rows: 2, placeholder: placeholder ?? "the system's root certificates" }];
}

/** @param {boolean} isS3 */
async function add(isS3) {
  const done = await ask({
    title: isS3 ? 'Add an S3 target' : 'Add an event target', action: 'Add',
    fields: [{ label: 'Name', name: 'name', required: true }, ...fields(isS3)],
    line: (/** @type {Values} */ values) => sh`quorate target add ${values.name || 'NAME'} ${shownUrl(values.url) || 'URL'} ${flags(values)}`,
    run: (/** @type {Values} */ values) => admin('POST', 'targets', requestOf(values)),
  });
  if (done) tell(`Added ${done.result.name}`, note('Bucket owners use this ARN in their rules.'), pasteable(done.result.arn));
}

/** @param {Target} target */
const edit = (target) => ask({
  title: `Edit ${target.name}`, action: 'Save', text: 'Pending changes are kept, and are sent with the new settings.', fields: fields(target.kind === 's3', target),
  line: (/** @type {Values} */ values) => sh`quorate target set ${target.name} ${values.url ? ['--url', shownUrl(values.url)] : []} ${flags(values, target)}`,
  run: (/** @type {Values} */ values) => admin('PATCH', path(target), requestOf(values, target)),
});

/** @param {Target} target */
async function test(target) {
  const { error, node, duration_ms: milliseconds } = await admin('POST', `${path(target)}/test`, {});
  if (error) toast(`The target ${target.name} failed the test from node ${node}: ${error}`, 'bad');
  else toast(`The target ${target.name} passed the test from node ${node} in ${milliseconds} ms`);
}

/** @type {(uses: Use[]) => unknown} */
const usesTable = (uses) => uses.length > 0 && table('Buckets', [
  { title: 'Bucket', kind: 'name', cell: (/** @type {Use} */ it) => h('a', { href: to('settings', { bucket: it.bucket }), onclick: () => document.querySelector('dialog')?.close() }, it.bucket) },
  { title: 'Purpose', cell: (/** @type {Use} */ it) => it.purpose },
  { title: 'Pending', kind: 'number', cell: (/** @type {Use} */ it) => String(it.pending) },
], uses);

/** @param {Target} target */
function remove(target) {
  const { name, pending, used_by: uses } = target;
  const loss = [h('p', null, `This discards ${counted(pending, 'pending change')}, and deletes the rules of these buckets for the target.`), usesTable(uses)];
  return ask({
    title: `Remove ${name}`, action: 'Remove', isDangerous: true, text: uses.length ? loss : 'No bucket uses this target.',
    line: () => sh`quorate target remove ${name} ${uses.length ? ['--force'] : []}`,
    run: () => admin('DELETE', path(target) + (uses.length ? '?force=true' : '')),
  });
}

/** @param {Target} it */
const details = (it) => tell(it.name, pasteable(it.arn), facts({
  URL: it.url, Bucket: it.bucket, Region: it.region, 'Access key ID': it.access_key_id, Token: it.has_auth_token && 'set', 'CA certificates': it.has_ca && 'custom',
  'Session token': it.has_session_token && 'set', 'Credentials file': it.credentials_file, Profile: it.profile, 'Web identity token file': it.web_identity_token_file,
  'Role ARN': it.role_arn, 'STS URL': it.sts_url, Access: it.read_only && 'read-only', State: it.disabled && 'disabled', 'HTTP proxy': it.proxy,
  'Allowed buckets': it.allow.includes('*') ? 'every bucket of every account' : it.allow.join(', '),
  'Accounts of these names': it.owners.join(', '), 'Event format': it.kind !== 's3' && it.format,
  'Backlog limit': it.kind !== 's3' && `${it.backlog_limit}, then ${it.overflow}`, Created: moment(it.created_unix_ms),
}), usesTable(it.used_by));

/** @param {Target} target */
function state({ kind, pending, backlog_limit: limit, incomplete_buckets: incomplete, used_by: uses }) {
  if (kind !== 's3' && pending >= limit) return badge('backlog full', 'bad');
  if (uses.some((it) => it.last_error && !incomplete.includes(it.bucket))) return badge('failing', 'bad');
  if (incomplete.length) return badge('incomplete', 'warn');
  if (!uses.length) return badge('unused');
  return pending ? badge('delivering', 'info') : badge('no backlog', 'good');
}

/** @type {(targets: Target[], offer: (label: string, act: () => unknown) => HTMLElement) => HTMLElement} */
function targetsCard(targets, offer) {
  /** @type {{ title?: string, kind?: string, cell: (target: Target) => unknown }[]} */
  const columns = [
    { title: 'Name', kind: 'name prose', cell: (it) => [it.name, h('code.below', null, it.bucket || it.disabled ? `${it.url} (${it.bucket ?? 'disabled'})` : it.url)] },
    { title: 'Kind', kind: 'wide-only', cell: (it) => it.kind },
    { title: 'State', cell: state },
    { title: 'Pending', kind: 'number', cell: (it) => String(it.pending) },
    { title: 'Lag', kind: 'number', cell: (it) => (it.pending ? span(it.lag_seconds) : NONE) },
    { kind: 'offers', cell: (it) => actions(Object.entries({ Details: details, Test: test, Edit: edit, Remove: remove }).map(([label, act]) => offer(label, () => act(it)))) },
  ];
  const silent = targets[0].unresponsive_nodes;
  return card(null, { line: 'quorate target list' }, table('Targets', columns, targets),
    targets.map((it) => it.last_error && h('div.notice.bad', null, h('p', null, `${it.name}${it.incomplete_buckets.length ? '' : ' failed and will be retried'}: ${it.last_error}`))),
    silent.length > 0 && note(`The backlogs omit the nodes that did not respond: ${silent.join(', ')}.`));
}

/** @param {any} page */
export async function show(page) {
  const content = h('div.stack');
  /** @type {(label: string, act: () => unknown, style?: string) => HTMLElement} */
  const offer = (label, act, style = 'quiet') => button(label, () => Promise.resolve(act()).then(() => refresh(), toastError), { class: style });
  fill(page.root, heading('Targets', offer('Add S3 target', () => add(true), ''), offer('Add event target', () => add(false), 'primary')), content);
  /** @type {() => unknown} */
  const refresh = await page.every(REFRESH_MILLISECONDS, async () => {
    const targets = await admin('GET', 'targets');
    update(content, targets.length ? targetsCard(targets, offer)
      : empty('No targets', note('A target is a webhook, a broker or an S3 bucket that the cluster may send events or replicas to.')));
  });
}
