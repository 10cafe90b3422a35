// The access keys of all accounts and users. An account's root key is also given grants and quotas here.

import { admin } from './api.js';
import { createApplicationKey, showSecret } from './application-key.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { NONE, count, exactBytes, moment, parseBytes, quota } from './format.js';
import { Account, GROUP, USER } from './identity.js';
import { askForRateLimits, rateLimits } from './rate-limits.js';
import { to } from './routes.js';
import { inParallel } from './s3.js';
import { KEY, KEY_TONES, keyActions } from './users.js';
import { badge, button, card, empty, field, heading, menuButton, note, table, toast, toastError } from './widgets.js';

const RIGHTS = { read: 'Read: list and download objects', write: 'Write: upload, tag and delete objects', owner: 'Owner: full control, including changing settings and deleting the bucket' };
const NAMED_MAX = 5;
const SHOWN_MAX = 500;

const path = (key) => `keys/${encodeURIComponent(key.access_key_id)}`;

// The secret is shown as soon as it comes, even if the dialog was closed meanwhile: there is no second time.
const create = () => ask({
  title: 'Create account', action: 'Create',
  text: 'An account is a separate tenant with its own root key, buckets and users. It sees no existing bucket. To give an application access to a bucket, use “Create access key” instead.',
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
    fields: [{ label: 'Bucket', name: 'bucket', prompt: !known && 'Choose a bucket', options: buckets },
      ...Object.entries(RIGHTS).map(([name, label]) => ({ label, name, type: 'checkbox', value: had.includes(name) }))],
    line: (values) => Object.entries(change(values)).filter(([, rights]) => rights.length)
      .map(([verb, rights]) => sh`quorate key ${verb} ${key.access_key_id} ${values.bucket || 'BUCKET'} ${rights.map((it) => `--${it}`)}`).join('\n') || '# no changes',
    run: (values) => {
      if (!known && !change(values).grant.length) throw new Error('select at least one permission');
      return admin('PATCH', `buckets/${values.bucket}/grants`, { access_key_id: key.access_key_id, ...change(values) });
    },
  });
}

async function grantAnother(key) {
  const has = (name) => key.buckets.includes(name) || key.grants.some((it) => it.bucket === name);
  const others = (await admin('GET', 'buckets')).map((it) => it.name).filter((name) => !has(name));
  return others.length ? grant(key, others) : toast('There are no other buckets to grant access to', 'warn');
}

/** Returns the keys of an account other than its root key, each with its user. */
async function furtherKeys(account) {
  const keys = await account.request('GET', KEY);
  const users = keys.some((key) => key.user) ? await account.request('GET', USER) : [];
  return keys.map((key) => ({ key, account, user: users.find((user) => user.name === key.user) }));
}

/** Returns the cells and the menu of the row for an account's root key. */
function rootRow(key, act) {
  const owned = key.buckets.slice(0, NAMED_MAX).map((bucket) => h('a', { href: to('objects', { bucket }) }, bucket));
  const grants = key.grants.map((it) => button(`${it.bucket}: ${it.rights.join(', ')}`, act(() => grant(key, [it.bucket], it)), { class: 'tag' }));
  const limits = [quota(key.quota), rateLimits(key.rate_limits)].filter((text) => text !== 'none');
  return {
    key, name: key.name, words: [key.account_number, ...key.buckets],
    holder: ['account ', h('a', { href: to('users', { account: key.account_number }) }, key.name), h('code.below', null, key.account_number)],
    access: h('span.badges', null, owned.length ? ['owns', owned] : !grants.length && 'no buckets yet', key.buckets.length > NAMED_MAX && `and ${key.buckets.length - NAMED_MAX} more`, grants),
    limits: limits.join(', ') || NONE,
    menu: [['Grant', () => grantAnother(key)], ['Quota', () => limit(key)], ['Rate limits', () => askForRateLimits(key)], ['Rotate', () => rotate(key)], ['Delete', () => remove(key)]],
  };
}

/** Returns the same for a key of a user, or for an additional key of an account. */
function furtherRow({ key, account, user }) {
  const { name, number } = account.selected;
  const hasPolicies = user && user.policies.attached.length + user.policies.inline.length > 0;
  const access = !user ? 'same as the account' : !hasPolicies && !user.groups.length ? 'no policies'
    : [hasPolicies && account.policyLinks(user), user.groups.map((group) => account.link(GROUP, group, `group ${group}`))];
  const expiry = key.expires_unix_ms && `until ${moment(key.expires_unix_ms)}`;
  return {
    key, name: key.name || key.user || name, words: [key.user ?? '', name, number],
    holder: key.user ? ['user ', account.link(USER, key.user), h('span.note.below', null, `in account ${name}`)] : ['account ', h('a', { href: account.address('users') }, name)],
    access: h('span.badges', null, access, key.policy && badge('narrowed', 'info')),
    limits: h('span.badges', null, key.status !== 'active' ? badge(key.status, KEY_TONES[key.status]) : user?.enabled === false ? badge('user disabled', 'warn') : !expiry && NONE, expiry),
    menu: keyActions(account, key),
  };
}

function listing(rows, act) {
  if (!rows.length) return empty('No access keys match your search.');
  return [table('Access keys', [
    { title: 'Name', kind: 'name prose', cell: ({ name, key }) => [name, h('code.below', { title: `Created ${moment(key.created_unix_ms)}` }, key.access_key_id)] },
    { title: 'Belongs to', kind: 'prose', cell: (row) => h('p', null, row.holder) },
    { title: 'Access', kind: 'prose', cell: (row) => row.access },
    { title: 'Limits', kind: 'prose', cell: (row) => row.limits },
    { kind: 'offers', cell: (row) => menuButton(`Actions for ${row.name}`, () => row.menu.map(([label, action]) => [label, act(action)])) },
  ], rows.slice(0, SHOWN_MAX)), rows.length > SHOWN_MAX && note(`Showing the first ${SHOWN_MAX} of ${count(rows.length)} access keys.`)];
}

export async function show(page) {
  const [keys, accounts] = await Promise.all([admin('GET', 'keys'), admin('GET', 'accounts')]);
  const act = (action) => () => action().then((done) => done && page.reload(), toastError);
  const rows = keys.map((key) => rootRow(key, act));
  await inParallel(accounts, async ({ number }) => {
    // An account can be deleted while the page loads.
    const found = await furtherKeys(new Account({ ...page, parameters: { account: number } }, accounts)).catch((error) => (error.status === 404 ? [] : Promise.reject(error)));
    rows.push(...found.map(furtherRow));
  });
  rows.sort((a, b) => a.name.localeCompare(b.name) || a.key.created_unix_ms - b.key.created_unix_ms);
  const shown = h('div', null, rows.length ? listing(rows, act) : empty('No access keys', note('Applications use access keys to sign S3 requests.')));
  const matches = (text) => (row) => [row.name, row.key.access_key_id, ...row.words].some((word) => word.toLowerCase().includes(text.trim().toLowerCase()));
  const search = rows.length > 10 && field({ label: 'Find access keys by name, ID, user or account', type: 'search', oninput: ({ target }) => fill(shown, listing(rows.filter(matches(target.value)), act)) });
  fill(page.root, heading('Access keys', button('Create account', act(create)), button('Create access key', act(createApplicationKey), { class: 'primary' })),
    card(null, { line: 'quorate key list; quorate user key list' }, search, shown));
}
