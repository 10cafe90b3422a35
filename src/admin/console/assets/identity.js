// The parts that the pages for users, groups, policies and roles share: the selected account, lists and dialogs.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { NONE, count } from './format.js';
import { to } from './routes.js';
import { actions, badge, button, card, empty, field, heading, note, table, toast, toastError } from './widgets.js';

/**
 * @typedef {{ root: HTMLElement, parameters: Record<string, string | undefined>, reload: () => void,
 *   title: (text: string) => void }} Page
 * @typedef {{ number: string, name: string, is_default: boolean }} AccountInfo
 * @typedef {{ name: string, document: string }} InlinePolicy
 * @typedef {{ name: string, arn: string, created_unix_ms: number,
 *   policies: { attached: string[], inline: InlinePolicy[] } }} Identity
 * @typedef {{ collection: string, noun: string, command: string[] }} Kind A type of resource: its path segment in the
 *   admin API, its noun, and the words of its command.
 * @typedef {Record<string, string>} Values The contents of a dialog's fields.
 * @typedef {{ title: string, action: string, text?: string | HTMLElement, fields?: unknown[], isDangerous?: boolean,
 *   line: (values: Values) => string, run: (values: Values) => Promise<unknown> }} Question
 */

/**
 * @template T
 * @typedef {{ title?: string, kind?: string, cell: (row: T) => unknown }} Column
 */

export const USER = { collection: 'users', noun: 'user', command: ['user'] };
export const GROUP = { collection: 'groups', noun: 'group', command: ['group'] };
export const POLICY = { collection: 'policies', noun: 'policy', command: ['policy'] };
export const ROLE = { collection: 'roles', noun: 'role', command: ['role'] };

const TABS = { users: 'Users', groups: 'Groups', policies: 'Policies', roles: 'Roles' };
/** A list shows at most this many rows. Its search field covers all rows. */
const SHOWN_MAX = 200;
const ADMINISTRATOR_POLICY = /^arn:aws:iam::aws:policy\/(AdministratorAccess|consoleAdmin)$/;

const EXAMPLE_POLICY = JSON.stringify({
  Version: '2012-10-17',
  Statement: [{ Effect: 'Allow', Action: ['s3:ListBucket', 's3:GetObject'], Resource: ['arn:aws:s3:::BUCKET', 'arn:aws:s3:::BUCKET/*'] }],
}, null, 2);

export const NAME = { label: 'Name', name: 'name', required: true, help: 'Use letters, numbers and the characters + = , . @ _ -' };

/** Opens a dialog, and resolves to a true value once its action has succeeded. */
export const prompt = /** @type {(question: Question) => Promise<unknown>} */ (/** @type {unknown} */ (ask));

/** @param {string} value The stored policy. A new policy starts empty, and offers `example`. */
export const documentField = (value, label = 'Policy document', example = EXAMPLE_POLICY) => ({
  label, name: 'document', type: 'textarea', rows: 14, required: true, value, example: !value && example,
});

/**
 * Shows a valid policy. A policy that was saved as a single line is indented.
 * @param {string} text
 */
export const documentView = (text) => h('pre.policy', null, text.trim().includes('\n') ? text.trim() : JSON.stringify(JSON.parse(text), null, 2));

/** @param {boolean} isEnabled */
export const statusBadge = (isEnabled) => (isEnabled ? badge('enabled', 'good') : badge('disabled', 'warn'));

/** @param {string} arn */
const policyName = (arn) => arn.slice(arn.lastIndexOf('/') + 1);

/** The identities of the account that a page shows. */
export class Account {
  /**
   * @param {Page} page
   * @param {AccountInfo[]} all
   */
  constructor(page, all) {
    this.page = page;
    this.all = all;
    const wanted = page.parameters.account;
    const selected = wanted ? all.find((it) => it.number === wanted) : all.find((it) => it.is_default) ?? all[0];
    if (!selected) throw new Error(wanted ? `account ${wanted} does not exist` : 'there are no accounts; create an access key first');
    this.selected = selected;
  }

  /** @param {Page} page */
  static async of(page) {
    return new Account(page, await admin('GET', 'accounts'));
  }

  /**
   * Sends a request for a collection, or for one resource if `name` is given.
   * @param {string} method
   * @param {Kind} kind
   * @param {{ name?: string, body?: object, suffix?: string }} [options]
   */
  request(method, kind, { name, body, suffix = '' } = {}) {
    const item = name ? `/${encodeURIComponent(name)}` : '';
    return admin(method, `accounts/${this.selected.number}/${kind.collection}${item}${suffix}`, body);
  }

  /**
   * Returns the equivalent command line. Empty words are omitted.
   * @param {Kind} kind
   * @param {(string | string[] | false)[]} words
   */
  line(kind, ...words) {
    return sh`quorate ${[...kind.command, ...words, !this.selected.is_default && ['--account', this.selected.number]]}`;
  }

  /**
   * @param {string} collection
   * @param {string} [name]
   */
  address(collection, name) {
    return to(collection, { account: this.selected.number, name });
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   */
  link(kind, name, label = name) {
    return h('a', { href: this.address(kind.collection, name) }, label);
  }

  /**
   * @param {Kind} kind
   * @param {string[]} names
   */
  links(kind, names) {
    return names.length ? h('span.badges', null, names.map((name) => this.link(kind, name))) : NONE;
  }

  policyColumn = { title: 'Policies', kind: 'prose wide-only', cell: this.policyLinks.bind(this) };

  /** @param {Identity} identity */
  policyLinks({ policies: { attached, inline } }) {
    const links = [...attached.map((arn) => this.link(POLICY, arn, policyName(arn))), ...inline.map((it) => h('span', null, `${it.name} (inline)`))];
    return links.length ? h('span.badges', null, links) : NONE;
  }

  /**
   * Returns a button that runs `act`, and reloads the page if `act` resolves to a true value.
   * @param {string} label
   * @param {() => Promise<unknown>} act
   */
  button(label, act, style = '') {
    return button(label, () => act().then((done) => done && this.page.reload(), toastError), { class: style });
  }

  /**
   * Asks for confirmation and then changes one resource.
   * @param {Kind} kind
   * @param {string} name
   * @param {Omit<Question, 'line' | 'run'> & { words: (values: Values) => (string | string[] | false)[],
   *   body: (values: Values) => object }} question
   */
  change(kind, name, { words, body, ...question }) {
    return prompt({
      ...question,
      line: (values) => this.line(kind, ...words(values)),
      run: (values) => this.request('PATCH', kind, { name, body: body(values) }),
    });
  }

  /**
   * Asks for the fields of a new resource, creates it and opens its page.
   * @param {Kind} kind
   * @param {{ fields: unknown[], words: (values: Values) => (string | string[] | false)[], body: (values: Values) => object }} form
   */
  createButton(kind, { fields, words, body }) {
    const create = () => prompt({
      title: `Create ${kind.noun}`, action: 'Create', fields: [NAME, ...fields],
      line: (values) => this.line(kind, 'create', values.name || 'NAME', ...words(values)),
      run: async (values) => {
        const created = await this.request('POST', kind, { body: { name: values.name, ...body(values) } });
        location.hash = this.address(kind.collection, created.name);
      },
    });
    return button(`Create ${kind.noun}`, create, { class: 'primary' });
  }

  /**
   * Asks for confirmation and then deletes a resource. The server rejects the first attempt if other resources depend
   * on it, and the dialog then lists them.
   * @param {Kind} kind
   * @param {string} name
   * @param {string} text
   */
  remove(kind, name, text) {
    return prompt({
      title: `Delete ${kind.noun} ${name}`, action: 'Delete', isDangerous: true, text,
      fields: [{ label: 'Delete it even if other resources depend on it', name: 'force', type: 'checkbox' }],
      line: ({ force }) => this.line(kind, 'delete', name, force && '--force'),
      run: ({ force }) => this.request('DELETE', kind, { name, suffix: force ? '?force=true' : '' }),
    });
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   * @param {string} text
   */
  deleteButton(kind, name, text) {
    return button('Delete', async () => {
      if (await this.remove(kind, name, text)) location.hash = this.address(kind.collection);
    });
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   * @param {{ isEnabled: boolean, text: string }} options `text` describes the effect of disabling.
   */
  toggle(kind, name, { isEnabled, text }) {
    const action = isEnabled ? 'Disable' : 'Enable';
    return this.change(kind, name, {
      title: `${action} ${kind.noun} ${name}`, action, isDangerous: isEnabled, text: isEnabled ? text : undefined,
      words: () => [action.toLowerCase(), name], body: () => ({ enabled: !isEnabled }),
    });
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   * @param {{ isEnabled: boolean, text: string }} options
   */
  toggleButton(kind, name, options) {
    return this.button(options.isEnabled ? 'Disable' : 'Enable', () => this.toggle(kind, name, options));
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   */
  revokeButton(kind, name) {
    return button('Revoke sessions', () => prompt({
      title: `Revoke the sessions of ${name}`, action: 'Revoke', isDangerous: true,
      text: `All temporary credentials of this ${kind.noun} stop working. New sessions are not affected.`,
      line: () => this.line(kind, 'revoke-sessions', name),
      run: () => this.request('POST', kind, { name, suffix: '/revoke-sessions' }).then(() => toast('The sessions were revoked')),
    }));
  }

  /**
   * Draws the heading, the account selector, the tabs and `content`.
   * @param {Kind} kind
   * @param {{ title: string, controls: unknown[] }} head
   * @param {unknown[]} content
   */
  draw(kind, { title, controls }, ...content) {
    const tabs = Object.entries(TABS).map(([name, label]) => h('a', { href: this.address(name), 'aria-current': name === kind.collection && 'page' }, label));
    const selector = field({
      label: 'Account', help: undefined, value: this.selected.number,
      options: this.all.map((it) => ({ value: it.number, label: `${it.name} (${it.number})` })),
      onchange: (/** @type {{ target: HTMLSelectElement }} */ { target }) => { location.hash = to(kind.collection, { account: target.value }); },
    });
    this.page.title(title);
    fill(this.page.root, heading(title, controls), h('div.account-bar', null, h('nav.tabs', { 'aria-label': 'Identities' }, tabs), selector), content);
  }

  /**
   * Returns a card with a searchable table of a collection.
   * @template {{ name: string }} T
   * @param {Kind} kind
   * @param {{ title: string, about: string, columns: Column<T>[], rows: T[] }} list
   */
  listCard(kind, { title, about, columns, rows }) {
    const listing = (/** @type {T[]} */ found) => (!found.length ? empty(`No ${kind.collection} match your search.`) : [
      table(title, columns, found.slice(0, SHOWN_MAX)),
      found.length > SHOWN_MAX && note(`Showing the first ${SHOWN_MAX} of ${count(found.length)} ${kind.collection}.`)]);
    const shown = h('div', null, rows.length ? listing(rows) : empty(`No ${kind.collection}`, note(about)));
    const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
      fill(shown, listing(rows.filter((it) => it.name.toLowerCase().includes(target.value.toLowerCase()))));
    };
    const search = rows.length > 10 && field({ label: `Find ${kind.collection} by name`, help: undefined, type: 'search', oninput });
    return card(null, { line: this.line(kind, 'list') }, search, shown);
  }

  /**
   * @param {Kind} kind
   * @param {Identity} identity
   */
  async attach(kind, { name, policies }) {
    /** @type {{ name: string, arn: string, built_in: boolean }[]} */
    const all = await this.request('GET', POLICY);
    const options = all.filter((it) => !policies.attached.includes(it.arn))
      .map((it) => ({ value: it.arn, label: it.built_in ? `${it.name} (built-in)` : it.name }));
    if (!options.length) return toast('All policies are already attached', 'warn');
    const warning = h('div');
    const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) => fill(warning, ADMINISTRATOR_POLICY.test(target.value) && h('p.notice.warn', null,
      'This policy allows every action in the account, including changes to its users and policies.',
      this.selected.is_default && kind !== ROLE && ' In the root account, it can also let a user sign in to this console as an operator, depending on console.administrators.'));
    return this.change(kind, name, {
      title: `Attach a policy to ${name}`, action: 'Attach', text: warning, fields: [{ label: 'Policy', name: 'arn', prompt: 'Choose a policy', options, onchange }],
      words: ({ arn }) => ['attach', name, arn || 'POLICY'], body: ({ arn }) => ({ policies: { attach: [arn] } }),
    });
  }

  /**
   * Returns the card that shows and changes the policies of a user, group or role.
   * @param {Kind} kind
   * @param {Identity} identity
   */
  policiesCard(kind, identity) {
    const { name, policies: { attached, inline } } = identity;
    const put = (/** @type {InlinePolicy | null} */ old) => this.change(kind, name, {
      title: old ? `Edit inline policy ${old.name}` : 'Add inline policy', action: 'Save',
      fields: [!old && NAME, documentField(old?.document ?? '')],
      words: (values) => ['put-policy', name, old?.name ?? (values.name || 'NAME'), 'policy.json'],
      body: (values) => ({ policies: { put_inline: [{ name: old?.name ?? values.name, document: values.document }] } }),
    });
    const detach = (/** @type {string} */ arn) => this.change(kind, name, {
      title: `Detach ${policyName(arn)} from ${name}`, action: 'Detach', isDangerous: true,
      words: () => ['detach', name, arn], body: () => ({ policies: { detach: [arn] } }),
    });
    const remove = (/** @type {InlinePolicy} */ policy) => this.change(kind, name, {
      title: `Delete inline policy ${policy.name}`, action: 'Delete', isDangerous: true,
      words: () => ['delete-policy', name, policy.name], body: () => ({ policies: { delete_inline: [policy.name] } }),
    });
    const rows = [
      ...attached.map((arn) => [this.link(POLICY, arn, policyName(arn)), 'managed', this.button('Detach', () => detach(arn), 'quiet')]),
      ...inline.map((it) => [it.name, 'inline', [this.button('Edit', () => put(it), 'quiet'), this.button('Delete', () => remove(it), 'quiet')]]),
    ];
    /** @type {Column<unknown[]>[]} */
    const columns = [{ title: 'Policy', kind: 'name prose', cell: (row) => row[0] }, { title: 'Type', cell: (row) => row[1] }, { kind: 'offers', cell: (row) => actions(row[2]) }];
    const controls = [this.button('Attach policy', () => this.attach(kind, identity)), this.button('Add inline policy', () => put(null))];
    return card('Policies', { controls }, rows.length ? table('Policies', columns, rows) : note(`This ${kind.noun} has no policies of its own.`));
  }
}
