// The Groups page: the groups of an account, with their members and policies.

import { moment } from './format.js';
import { Account, GROUP, USER, statusBadge } from './identity.js';
import { actions, card, facts, note, table, toast } from './widgets.js';

/** @typedef {import('./identity.js').Identity & { enabled: boolean, members: string[] }} Group */

/**
 * @param {Account} account
 * @param {Group} group
 */
async function addMember(account, { name, members }) {
  /** @type {{ name: string }[]} */
  const users = await account.request('GET', USER);
  const options = users.map((it) => it.name).filter((it) => !members.includes(it));
  if (!options.length) return toast('There are no other users in this account', 'warn');
  return account.change(GROUP, name, {
    title: `Add a user to ${name}`, action: 'Add', fields: [{ label: 'User', name: 'user', prompt: 'Choose a user', options }],
    words: ({ user }) => ['add', name, user || 'USER'], body: ({ user }) => ({ add_members: [user] }),
  });
}

/**
 * @param {Account} account
 * @param {Group} group
 */
function showGroup(account, group) {
  const { name, members } = group;
  const remove = (/** @type {string} */ user) => account.change(GROUP, name, {
    title: `Remove ${user} from ${name}`, action: 'Remove', isDangerous: true,
    words: () => ['remove', name, user], body: () => ({ remove_members: [user] }),
  });
  /** @type {import('./identity.js').Column<string>[]} */
  const columns = [
    { title: 'User', kind: 'name prose', cell: (user) => account.link(USER, user) },
    { kind: 'offers', cell: (user) => actions(account.button('Remove', () => remove(user), 'quiet')) },
  ];
  const controls = [account.toggleButton(GROUP, name, { isEnabled: group.enabled,
    text: 'The group’s members lose all rights, including those from other policies, until you enable the group.' }),
    account.deleteButton(GROUP, name, 'The group’s policies stop applying to its members. The members are not deleted.')];
  account.draw(GROUP, { title: name, controls },
    card('General', { line: account.line(GROUP, 'info', name) },
      facts({ ARN: group.arn, Status: statusBadge(group.enabled), Created: moment(group.created_unix_ms) })),
    account.policiesCard(GROUP, group),
    card('Members', { controls: account.button('Add user', () => addMember(account, group)) },
      members.length ? table('Members', columns, members) : note('This group has no members.')));
}

/** @param {import('./identity.js').Page} page */
export async function show(page) {
  const [account, { name }] = [await Account.of(page), page.parameters];
  const found = await account.request('GET', GROUP, { name });
  if (name) return showGroup(account, found);
  /** @type {import('./identity.js').Column<Group>[]} */
  const columns = [
    { title: 'Group', kind: 'name prose', cell: (it) => account.link(GROUP, it.name) },
    { title: 'Status', cell: (it) => statusBadge(it.enabled) },
    account.policyColumn,
    { title: 'Members', kind: 'number', cell: (it) => it.members.length },
  ];
  return account.draw(GROUP, { title: 'Groups', controls: [account.createButton(GROUP, { fields: [], words: () => [], body: () => ({}) })] },
    account.listCard(GROUP, { title: 'Groups', about: 'The policies of a group apply to all of its members.', columns, rows: found }));
}
