// The Users page: the users of an account, with their groups, policies and access keys.

import { showSecret } from './application-key.js';
import { h } from './dom.js';
import { NONE, moment } from './format.js';
import { Account, GROUP, USER, documentField, prompt, statusBadge } from './identity.js';
import { actions, badge, card, facts, note, table } from './widgets.js';

/**
 * @typedef {{ access_key_id: string, user: string | null, status: 'active' | 'disabled' | 'expired', name: string,
 *   expires_unix_ms: number | null, policy: string | null }} AccessKey
 * @typedef {import('./identity.js').Identity & { enabled: boolean, groups: string[], access_keys: AccessKey[] }} User
 * @typedef {import('./identity.js').Values} Values
 */

export const KEY = { collection: 'access-keys', noun: 'access key', command: ['user', 'key'] };
export const KEY_TONES = { active: 'good', disabled: 'warn', expired: 'bad' };

/** @param {number | null | undefined} time */
const localTime = (time) => (time ? moment(time).replace(' ', 'T') : '');

/** @param {AccessKey | null} key */
const keyFields = (key) => [
  { label: 'Key name', name: 'name', value: key?.name },
  { label: 'Expiry', name: 'expires', type: 'datetime-local', step: 1, value: localTime(key?.expires_unix_ms), help: 'Enter a local time, or leave the field empty for a key that never expires.' },
  { ...documentField(key?.policy ?? '', 'Key policy'), rows: 8, required: false, help: 'If you enter a policy, each request of the key must also be allowed by that policy.' },
];

/**
 * Returns the settings that differ from those of `key`, as a request body and as command-line flags.
 * @param {Values} values
 * @param {AccessKey | null} key
 */
function keySettings({ name, expires, document }, key) {
  const [time, policy] = [expires ? new Date(expires).getTime() : 0, document.trim() && document];
  // The field has a resolution of seconds.
  const isNewExpiry = time !== Math.floor((key?.expires_unix_ms ?? 0) / 1000) * 1000;
  const [isNewName, removesPolicy] = [name !== (key?.name ?? ''), Boolean(key?.policy) && !policy];
  return {
    body: { name: isNewName ? name : undefined, expires_unix_ms: isNewExpiry ? time : undefined, policy: policy || undefined, remove_policy: removesPolicy },
    words: [isNewName && `--name=${name}`, isNewExpiry && ['--expires', time ? new Date(time).toISOString() : 'never'],
      policy && ['--policy', 'policy.json'], removesPolicy && '--no-policy'],
  };
}

/**
 * @param {Account} account
 * @param {string} user
 */
const createKey = (account, user) => prompt({
  title: `Create an access key for ${user}`, action: 'Create', fields: keyFields(null),
  line: (values) => account.line(KEY, 'create', user, ...keySettings(values, null).words),
  run: async (values) => {
    const created = await account.request('POST', KEY, { body: { user, settings: keySettings(values, null).body } });
    showSecret({ ...created, name: user });
  },
});

/**
 * Returns the actions on a key, each as a label and a function that opens its dialog.
 * @param {Account} account
 * @param {AccessKey} key
 * @returns {[string, () => Promise<unknown>][]}
 */
export function keyActions(account, key) {
  const [name, isEnabled] = [key.access_key_id, key.status !== 'disabled'];
  const edit = () => account.change(KEY, name, {
    title: `Edit access key ${name}`, action: 'Save', fields: keyFields(key),
    words: (values) => ['set', name, ...keySettings(values, key).words], body: (values) => keySettings(values, key).body,
  });
  const remove = () => prompt({
    title: `Delete access key ${name}`, action: 'Delete', isDangerous: true, text: 'Applications that use this access key will lose access immediately.',
    line: () => account.line(KEY, 'delete', name), run: () => account.request('DELETE', KEY, { name }),
  });
  const text = 'The requests of this access key and of its sessions are rejected until you enable it again.';
  return [['Edit', edit], [isEnabled ? 'Disable' : 'Enable', () => account.toggle(KEY, name, { isEnabled, text })], ['Delete', remove]];
}

/**
 * @param {Account} account
 * @param {string} title
 * @param {AccessKey[]} keys
 */
function keyTable(account, title, keys) {
  /** @type {import('./identity.js').Column<AccessKey>[]} */
  const columns = [
    { title: 'Access key ID', kind: 'prose', cell: (it) => h('code', null, it.access_key_id) },
    { title: 'Name', kind: 'prose', cell: (it) => it.name || NONE },
    { title: 'Status', cell: (it) => h('span.badges', null, badge(it.status, KEY_TONES[it.status]), it.policy && badge('narrowed', 'info')) },
    { title: 'Expires', cell: (it) => (it.expires_unix_ms ? moment(it.expires_unix_ms) : 'never') },
    { kind: 'offers', cell: (it) => actions(keyActions(account, it).map(([label, act]) => account.button(label, act, 'quiet'))) },
  ];
  return table(title, columns, keys);
}

/**
 * @param {Account} account
 * @param {User} user
 */
function showUser(account, user) {
  const { name, access_keys: keys } = user;
  const controls = [account.revokeButton(USER, name),
    account.toggleButton(USER, name, { isEnabled: user.enabled, text: 'The requests of all access keys and sessions of this user are rejected until you enable the user again.' }),
    account.deleteButton(USER, name, 'The user’s access keys and inline policies are deleted too. Buckets and objects belong to the account and are kept.')];
  account.draw(USER, { title: name, controls },
    card('General', { line: account.line(USER, 'info', name) },
      facts({ ARN: user.arn, Status: statusBadge(user.enabled), Created: moment(user.created_unix_ms), Groups: account.links(GROUP, user.groups) })),
    account.policiesCard(USER, user),
    card('Access keys', { controls: account.button('Create access key', () => createKey(account, name)) },
      keys.length ? keyTable(account, 'Access keys', keys) : note('This user needs an access key to send requests or to sign in.')));
}

/** @param {import('./identity.js').Page} page */
export async function show(page) {
  const [account, { name }] = [await Account.of(page), page.parameters];
  if (name) return showUser(account, await account.request('GET', USER, { name }));
  /** @type {[User[], AccessKey[]]} */
  const [rows, keys] = await Promise.all([account.request('GET', USER), account.request('GET', KEY)]);
  const ownKeys = keys.filter((it) => it.user === null);
  /** @type {import('./identity.js').Column<User>[]} */
  const columns = [
    { title: 'User', kind: 'name prose', cell: (it) => account.link(USER, it.name) },
    { title: 'Status', cell: (it) => statusBadge(it.enabled) },
    { title: 'Groups', kind: 'prose wide-only', cell: (it) => account.links(GROUP, it.groups) },
    account.policyColumn,
    { title: 'Keys', kind: 'number', cell: (it) => it.access_keys.length },
  ];
  return account.draw(USER, { title: 'Users', controls: [account.createButton(USER, { fields: [], words: () => [], body: () => ({}) })] },
    account.listCard(USER, { title: 'Users', about: 'Users share the buckets of their account, and can do only what their policies allow.', columns, rows }),
    ownKeys.length > 0 && card('Additional keys of the account', { line: account.line(KEY, 'list') }, keyTable(account, 'Additional keys', ownKeys)));
}
