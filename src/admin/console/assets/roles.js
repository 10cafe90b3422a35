// The Roles page: the roles of an account, the OpenID Connect providers that they trust, and the revocation of sessions.

import { h } from './dom.js';
import { NONE, moment, span } from './format.js';
import { Account, ROLE, documentField, documentView, prompt } from './identity.js';
import { actions, button, card, facts, note, table, toast } from './widgets.js';

/**
 * @typedef {import('./identity.js').Identity & { description: string, trust_policy: string,
 *   max_session_seconds: number }} Role
 * @typedef {{ url: string, arn: string, client_ids: string[], roles: string[] }} Provider
 * @typedef {import('./identity.js').Values} Values
 */

const PROVIDER = { collection: 'oidc-providers', noun: 'provider', command: ['role', 'provider'] };
const REVOCATION = { collection: 'revoke-sessions', noun: 'session', command: ['session', 'revoke'] };

/**
 * @param {{ description: string, trust_policy: string, max_session_seconds: number }} role
 * @param {string} [example] A trust policy that the user can insert.
 */
const roleFields = (role, example) => [
  { label: 'Description', name: 'description', value: role.description },
  { label: 'Maximum session duration in seconds', name: 'seconds', type: 'number', min: 3600, max: 43200, required: true, value: role.max_session_seconds },
  { ...documentField(role.trust_policy, 'Trust policy', example), help: 'The trust policy specifies who may assume the role.' },
];

/** @param {Values} values */
const roleBody = ({ description, seconds, document }) => ({ description, max_session_seconds: Number(seconds), trust_policy: document });

/** @param {Values} values */
const roleFlags = ({ description, seconds }) => [['--max-session', `${seconds}s`], description && ['--description', description]];

/** @param {string[]} ids */
const clientIdsField = (ids) => ({ label: 'Client IDs', name: 'ids', required: true, value: ids.join(', '), help: 'Separate the accepted audiences with commas.' });

/** @param {string} text */
const splitIds = (text) => text.split(',').map((it) => it.trim()).filter(Boolean);

/**
 * @param {Account} account
 * @param {Provider} provider
 */
function editProvider(account, { url, client_ids: old }) {
  const body = (/** @type {Values} */ { ids }) => ({
    add_client_ids: splitIds(ids).filter((it) => !old.includes(it)), remove_client_ids: old.filter((it) => !splitIds(ids).includes(it)),
  });
  return account.change(PROVIDER, url, {
    title: `Edit ${url}`, action: 'Save', fields: [clientIdsField(old)], body,
    words: (values) => ['set', url, ...body(values).add_client_ids.map((it) => ['--add-client-id', it]),
      ...body(values).remove_client_ids.map((it) => ['--remove-client-id', it])],
  });
}

/**
 * @param {Account} account
 * @param {Provider[]} providers
 */
function providersCard(account, providers) {
  const add = () => prompt({
    title: 'Add provider', action: 'Add',
    fields: [{ label: 'Issuer URL', name: 'url', type: 'url', required: true, help: 'Enter the URL exactly as it appears in the iss claim of tokens.' }, clientIdsField([])],
    line: ({ url, ids }) => account.line(PROVIDER, 'add', url || 'URL', ...splitIds(ids).map((it) => ['--client-id', it])),
    run: ({ url, ids }) => account.request('POST', PROVIDER, { body: { url, client_ids: splitIds(ids) } }),
  });
  /** @type {import('./identity.js').Column<Provider>[]} */
  const columns = [
    { title: 'Issuer', kind: 'prose', cell: (it) => [it.url, h('p.note', null, it.arn)] },
    { title: 'Client IDs', kind: 'prose', cell: (it) => it.client_ids.join(', ') || NONE },
    { title: 'Roles', kind: 'prose', cell: (it) => account.links(ROLE, it.roles) },
    { kind: 'offers', cell: (it) => actions(account.button('Edit', () => editProvider(account, it), 'quiet'),
      account.button('Delete', () => account.remove(PROVIDER, it.url, 'Tokens of this provider can no longer be exchanged for sessions.'), 'quiet')) },
  ];
  return card('OpenID Connect providers', { controls: account.button('Add provider', add), line: account.line(PROVIDER, 'list') },
    providers.length ? table('Providers', columns, providers) : note('Add a provider so that its tokens can be exchanged for role sessions.'));
}

/** @param {Account} account */
function sessionsCard(account) {
  const revoke = (/** @type {object} */ body) => account.request('POST', REVOCATION, { body }).then(() => toast('The sessions were revoked'));
  const ofPerson = () => prompt({
    title: 'Revoke the sessions of a person', action: 'Revoke', isDangerous: true,
    text: 'The cluster cannot check that this name has signed in. To prevent new sign-ins, disable the person at the identity provider.',
    fields: [{ label: 'Person', name: 'person', required: true, help: 'Enter an LDAP user name or DN, or the sub, preferred_username or email claim.' }],
    line: ({ person }) => account.line(REVOCATION, ['--person', person || 'NAME']),
    run: ({ person }) => revoke({ person }),
  });
  const ofAccount = () => prompt({
    title: `Revoke all sessions of ${account.selected.name}`, action: 'Revoke', isDangerous: true,
    text: 'All temporary credentials of this account stop working, including those of its users and roles. Access keys keep working.',
    line: () => account.line(REVOCATION, '--all'),
    run: () => revoke({ all: true }),
  });
  return card('Sessions', { controls: [button('Revoke by person', ofPerson), button('Revoke all', ofAccount)] },
    note('Sessions from LDAP and OpenID Connect last until they expire or are revoked, even if the provider disables the person.'));
}

/**
 * @param {Account} account
 * @param {Role} role
 */
function showRole(account, role) {
  const { name } = role;
  const edit = () => account.change(ROLE, name, {
    title: `Edit ${name}`, action: 'Save', fields: roleFields(role), body: roleBody,
    words: (values) => ['set', name, ['--trust-policy', 'trust.json'], ...roleFlags(values)],
  });
  const controls = [account.revokeButton(ROLE, name), account.button('Edit', edit), account.deleteButton(ROLE, name, 'All sessions of this role end immediately.')];
  account.draw(ROLE, { title: name, controls },
    card('General', { line: account.line(ROLE, 'info', name) },
      facts({ ARN: role.arn, Description: role.description, 'Maximum session': span(role.max_session_seconds), Created: moment(role.created_unix_ms) })),
    account.policiesCard(ROLE, role),
    card('Trust policy', undefined, documentView(role.trust_policy)));
}

/** @param {import('./identity.js').Page} page */
export async function show(page) {
  const [account, { name }] = [await Account.of(page), page.parameters];
  if (name) return showRole(account, await account.request('GET', ROLE, { name }));
  const [rows, providers] = await Promise.all([account.request('GET', ROLE), account.request('GET', PROVIDER)]);
  /** @type {import('./identity.js').Column<Role>[]} */
  const columns = [
    { title: 'Role', kind: 'name prose', cell: (it) => account.link(ROLE, it.name) },
    { title: 'Description', kind: 'prose wide-only', cell: (it) => it.description || NONE },
    account.policyColumn,
    { title: 'Maximum session', kind: 'number', cell: (it) => span(it.max_session_seconds) },
  ];
  const statement = { Effect: 'Allow', Principal: { AWS: `arn:aws:iam::${account.selected.number}:root` }, Action: 'sts:AssumeRole' };
  const trustPolicy = JSON.stringify({ Version: '2012-10-17', Statement: [statement] }, null, 2);
  const create = account.createButton(ROLE, {
    fields: roleFields({ description: '', trust_policy: '', max_session_seconds: 3600 }, trustPolicy),
    words: (values) => ['trust.json', ...roleFlags(values)], body: roleBody,
  });
  return account.draw(ROLE, { title: 'Roles', controls: [create] },
    account.listCard(ROLE, { title: 'Roles', about: 'Users and workloads assume a role to obtain temporary credentials.', columns, rows }),
    providersCard(account, providers), sessionsCard(account));
}
