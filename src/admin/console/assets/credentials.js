// Credentials: made, given grants and quotas, rotated and deleted.

import { admin, session } from './api.js';
import { endpoint, sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { fill, h } from './dom.js';
import { NONE, exactBytes, moment, parseBytes, quota } from './format.js';
import { askForRateLimits, rateLimits } from './rate-limits.js';
import { to } from './routes.js';
import { actions, button, card, empty, field, heading, note, pasteable, table, toast } from './widgets.js';

const RIGHTS = { read: 'Read: list and download objects', write: 'Write: upload, tag and delete objects', owner: 'Owner: full control, including changing settings and deleting the bucket' };
const NAMED_MAX = 5;

const CLIENTS = {
  'AWS CLI': ({ id, secret, url, region }) => [sh`export AWS_ENDPOINT_URL=${url}`, sh`export AWS_ACCESS_KEY_ID=${id}`,
    sh`export AWS_SECRET_ACCESS_KEY=${secret}`, sh`export AWS_DEFAULT_REGION=${region}`].join('\n'),
  mc: ({ id, secret, url }) => sh`mc alias set quorate ${url} ${id} ${secret}`,
  rclone: ({ id, secret, url, region }) => ['[quorate]', 'type = s3', 'provider = Other', `endpoint = ${url}`, `region = ${region}`,
    `access_key_id = ${id}`, `secret_access_key = ${secret}`].join('\n'),
  boto3: ({ id, secret, url, region }) => ['s3 = boto3.client(', '    "s3",',
    ...Object.entries({ endpoint_url: url, region_name: region, aws_access_key_id: id, aws_secret_access_key: secret })
      .map(([name, value]) => `    ${name}=${JSON.stringify(value)},`), ')'].join('\n'),
};

const path = (key) => `keys/${encodeURIComponent(key.access_key_id)}`;

export function showSecret({ name, access_key_id: id, secret_access_key: secret }) {
  const lines = h('div');
  const choose = (client) => fill(lines, pasteable(CLIENTS[client]({ id, secret, url: endpoint(), region: session.region })));
  choose('AWS CLI');
  tell(`Secret access key for ${name}`, h('p.notice.warn', null, 'This is the only time that the secret access key is shown. Copy it now.'),
    h('h3', null, 'Access key ID'), pasteable(id), h('h3', null, 'Secret access key'), pasteable(secret),
    field({ label: 'Client configuration', options: Object.keys(CLIENTS), onchange: ({ target }) => choose(target.value) }), lines);
}

// The secret is shown as soon as it comes, even if the dialog was closed meanwhile: there is no second time.
const create = () => ask({
  title: 'Create access key', text: 'Create a separate access key for each application. An access key owns the buckets that it creates.', action: 'Create',
  fields: [{ label: 'Name', name: 'name', required: true }],
  line: ({ name }) => sh`quorate key create ${name || 'NAME'}`,
  run: ({ name }) => admin('POST', 'keys', { name }).then(showSecret),
});

const rotate = (key) => ask({
  title: `Rotate ${key.name}`, action: 'Rotate', isDangerous: true,
  text: 'Rotation generates a new secret access key. The access key ID, buckets and grants do not change. The old secret, its presigned URLs and its console sessions stop working immediately.',
  line: () => sh`quorate key rotate ${key.access_key_id}`,
  run: () => admin('POST', `${path(key)}/rotate`).then(showSecret),
});

const remove = (key) => ask({
  title: `Delete ${key.name}`, action: 'Delete', isDangerous: true,
  text: `Applications that use this access key will lose access immediately.${key.buckets.length ? ' Its buckets are not deleted, but only access keys with a grant can use them.' : ''}`,
  fields: [{ label: 'Also delete the users, groups, roles and policies of its account', name: 'force', type: 'checkbox' }],
  line: ({ force }) => sh`quorate key delete ${key.access_key_id} ${[force && '--force']}`,
  run: ({ force }) => admin('DELETE', `${path(key)}?force=${force}`),
});

const limit = (key) => ask({
  title: `Quota for ${key.name}`, text: 'The quota applies to the total of all buckets that this access key owns. Leave a field empty for no limit.', action: 'Save',
  fields: [{ label: 'Maximum size', name: 'bytes', placeholder: '100GiB', value: key.quota.bytes && exactBytes(key.quota.bytes) },
    { label: 'Maximum objects', name: 'objects', type: 'number', min: 1, value: key.quota.objects }],
  line: ({ bytes, objects }) => sh`quorate key set ${key.access_key_id} --quota ${bytes || 'none'} --max-objects ${objects || 'none'}`,
  run: ({ bytes, objects }) => admin('PATCH', path(key), { max_bytes: parseBytes(bytes || 0), max_objects: Number(objects) }),
});

/** Changes the grant `known`, or makes one for any of `buckets`. */
function grant(key, buckets, known) {
  const had = known?.rights ?? [];
  const change = (values) => ({ grant: Object.keys(RIGHTS).filter((it) => values[it] && !had.includes(it)), revoke: had.filter((it) => !values[it]) });
  return ask({
    title: `Bucket permissions for ${key.name}`, text: 'A grant lets this access key act on behalf of the bucket owner.', action: 'Save',
    fields: [{ label: 'Bucket', name: 'bucket', options: buckets },
      ...Object.entries(RIGHTS).map(([name, label]) => ({ label, name, type: 'checkbox', value: known ? had.includes(name) : name === 'read' }))],
    line: (values) => Object.entries(change(values)).filter(([, rights]) => rights.length)
      .map(([verb, rights]) => sh`quorate key ${verb} ${key.access_key_id} ${values.bucket} ${rights.map((it) => `--${it}`)}`).join('\n') || '# no changes',
    run: (values) => admin('PATCH', `buckets/${values.bucket}/grants`, { access_key_id: key.access_key_id, ...change(values) }),
  });
}

async function grantAnother(key) {
  const has = (name) => key.buckets.includes(name) || key.grants.some((it) => it.bucket === name);
  const others = (await admin('GET', 'buckets')).map((it) => it.name).filter((name) => !has(name));
  return others.length ? grant(key, others) : toast('There are no other buckets to grant access to', 'warn');
}

export async function show(page) {
  const keys = await admin('GET', 'keys');
  const does = (label, act, kind = 'quiet') => button(label, () => act().then((done) => done && page.reload(), (error) => toast(error.message, 'bad')), { class: kind });
  const owned = ({ buckets }) => (!buckets.length ? NONE : h('span.badges', null,
    buckets.slice(0, NAMED_MAX).map((bucket) => h('a', { href: to('objects', { bucket }) }, bucket)), buckets.length > NAMED_MAX && `and ${buckets.length - NAMED_MAX} more`));
  const grants = (key) => (!key.grants.length ? NONE
    : h('span.badges', null, key.grants.map((it) => does(`${it.bucket}: ${it.rights.join(', ')}`, () => grant(key, [it.bucket], it), 'tag'))));
  const offers = (key) => actions(does('Grant', () => grantAnother(key)), does('Quota', () => limit(key)), does('Rate limits', () => askForRateLimits(key)),
    does('Rotate', () => rotate(key)), does('Delete', () => remove(key)));
  fill(page.root, heading('Access keys', does('Create access key', create, 'primary')), card(null, { line: 'quorate key list' },
    !keys.length ? empty('No access keys', note('Applications use access keys to sign S3 requests.')) : table('Access keys', [
      { title: 'Name', kind: 'name prose', cell: (key) => [key.name, h('code.below', { title: `Created ${moment(key.created_unix_ms)}` }, key.access_key_id)] },
      { title: 'Account', cell: (key) => h('a', { href: to('users', { account: key.account_number }) }, key.account_number) },
      { title: 'Owned buckets', kind: 'prose', cell: owned },
      { title: 'Grants', kind: 'prose', cell: grants },
      { title: 'Quota', cell: (key) => quota(key.quota) },
      { title: 'Rate limits', kind: 'prose', cell: (key) => rateLimits(key.rate_limits) },
      { kind: 'offers', cell: offers },
    ], keys)));
}
