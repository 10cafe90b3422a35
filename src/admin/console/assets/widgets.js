// The parts that all pages are made of.

import { h, revealed } from './dom.js';

let lastId = 0;

export const button = (label, onclick, more = {}) => h('button', { type: 'button', onclick, ...more }, label);
/**
 * A word with a colour: `good`, `warn`, `bad`, `info`, or none.
 * @type {(text: any, tone?: any) => HTMLElement}
 */
export const badge = (text, tone) => h('span.badge', { class: tone }, text);
export const note = (...text) => h('p.note', null, text);
export const empty = (title, ...more) => h('div.empty', null, h('p.empty-title', null, title), more);
export const actions = (...buttons) => h('div.actions', null, buttons);
export const bar = (value, max, label) => h('progress', { value: value ?? 0, max: max || 1, 'aria-label': label });
export const sentence = (text) => text[0].toUpperCase() + text.slice(1) + (/[.?!]$/.test(text) ? '' : '.');

export function heading(title, ...controls) {
  return h('div.heading', null, h('h1', { tabindex: -1 }, title), actions(controls));
}

/** @type {(title: any, options?: any, ...content: any[]) => HTMLElement} */
export function card(title, { controls, line } = {}, ...content) {
  const head = title && h('div.card-head', null, h('h2', null, title), controls && actions(controls));
  return h('section.card', null, head, content, line && command(line));
}

/** Terms and what they are; those without a value are left out. */
export function facts(pairs) {
  const known = Object.entries(pairs).filter(([, value]) => value || value === 0);
  return h('dl.facts', null, known.map(([term, value]) => h('div', null, h('dt', null, term), h('dd', null, value))));
}

/** A table. Each column has a `title` and a `cell`; its `kind` is a class, as `number` or `wide-only`. */
export function table(label, columns, rows) {
  const title = (it) => (it.title ? it.title : h('span.unseen', null, 'Actions'));
  const head = h('tr', null, columns.map((it) => h('th', { scope: 'col', class: it.kind }, title(it))));
  const cell = (it, row) => h('td', { class: it.kind, 'data-title': typeof it.title === 'string' && it.title }, it.cell(row));
  const body = rows.map((row) => h('tr', null, columns.map((it) => cell(it, row))));
  return h('div.scroll', { tabindex: 0, role: 'group', 'aria-label': label },
    h('table', { 'aria-label': label }, h('thead', null, head), h('tbody', null, body)));
}

async function copy({ currentTarget: pressed }) {
  const code = pressed.previousElementSibling;
  const text = code.dataset.exact ?? code.textContent;
  // Browsers give the clipboard to secure pages only.
  if (navigator.clipboard) await navigator.clipboard.writeText(text);
  else {
    document.addEventListener('copy', (event) => {
      event.clipboardData.setData('text/plain', text);
      event.preventDefault();
    }, { once: true });
    getSelection().selectAllChildren(code);
    document.execCommand('copy');
  }
  pressed.textContent = 'Copied';
  setTimeout(() => { pressed.textContent = 'Copy'; }, 1500);
}

/** Text to paste somewhere else. */
export const pasteable = (text) => h('div.paste', null, h('code', { 'data-exact': revealed(String(text)) !== String(text) && text }, text), button('Copy', copy, { class: 'quiet' }));

/** The command that does the same. */
export function command(line) {
  const element = pasteable(line);
  element.classList.add('command');
  return element;
}

/** What to do next: a command, advice, or advice that ends in a command. */
export function advice(next) {
  if (!next) return next;
  if (next.startsWith('quorate ')) return command(next);
  // A command after "or run:" is only an alternative, so it is not emphasized.
  const [, text, line] = /^(.*(?<!or )\brun:) (quorate (?!.* (?:and|if|on|or|then|to) )[^;,()]*)$/s.exec(next) ?? [];
  return line ? h('div.advice', null, h('p', null, text[0].toUpperCase() + text.slice(1), ' '), command(line)) : h('p.advice', null, sentence(next));
}

export function problem(error) {
  return h('div.notice.bad', { role: 'alert' }, h('p', null, sentence(error.message || error.code)), advice(error.next));
}

function control({ type = 'text', options, prompt, value, ...more }) {
  if (prompt) return control({ options: [{ value: '', label: prompt }, ...options], required: true, value, ...more });
  if (options) {
    const option = (it) => h('option', { value: it.value ?? it, selected: (it.value ?? it) === value, disabled: it.disabled }, it.label ?? it);
    return h('select', more, options.map(option));
  }
  if (type === 'textarea') return h('textarea', { spellcheck: 'false', ...more }, value != null && new Text(value));
  if (type === 'checkbox') return h('input', { type, checked: Boolean(value), ...more });
  return h('input', { type, value, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...more });
}

/**
 * An input with its label and `help`; a choice if it has `options`. All else is the input's attributes.
 * A choice that grants rights needs a `prompt`, which leaves it empty until the user decides. For the same reason, an
 * `example` is inserted only on request.
 * @param {any} description
 */
export function field({ label, help, example, ...input }) {
  const id = `field-${++lastId}`;
  const parts = [h('label', { for: id }, label), control({ id, 'aria-describedby': help && `${id}-help`, ...input })];
  const isCheck = input.type === 'checkbox';
  const insert = () => {
    parts[1].value = example;
    parts[1].dispatchEvent(new Event('input', { bubbles: true }));
    parts[1].focus();
  };
  return h(isCheck ? 'div.field.check' : 'div.field', null, isCheck ? parts.reverse() : parts,
    example && button('Insert an example', insert, { class: 'quiet example' }),
    help && h('p.help', { id: `${id}-help` }, help));
}

/** What the named inputs of a form hold. */
export function valuesOf(form) {
  const named = [...form.elements].filter((input) => input.name);
  return Object.fromEntries(named.map((it) => [it.name, it.type === 'checkbox' ? it.checked : it.value]));
}

/** A button that opens a menu. `items` returns its entries, each as a label and a function; absent ones are left out. */
export function menuButton(label, items) {
  const onclick = ({ currentTarget: opener }) => {
    const entry = ([text, act]) => button(text, () => {
      menu.hidePopover();
      act();
    });
    const menu = h('div.menu', { popover: 'auto', role: 'group', 'aria-label': label }, items().filter(Boolean).map(entry));
    menu.addEventListener('toggle', ({ newState }) => newState === 'closed' && menu.remove());
    opener.after(menu);
    menu.showPopover();
    const { top, bottom, right } = opener.getBoundingClientRect();
    menu.style.top = `${scrollY + (bottom + menu.offsetHeight > innerHeight ? top - menu.offsetHeight : bottom)}px`;
    menu.style.left = `${scrollX + Math.max(0, right - menu.offsetWidth)}px`;
    menu.firstChild.focus({ preventScroll: true });
  };
  return button('⋯', onclick, { class: 'quiet more', 'aria-label': revealed(label), title: 'Actions' });
}

/** The buttons that move through a listing. `trail` has the start of each page so far, and `next` that of the next one. */
export function pager(trail, next, load) {
  return (next || trail.length > 1) && h('div.pager', null,
    button('Previous', () => load(trail.slice(0, -1), 'previous'), { class: 'previous', disabled: trail.length === 1 }),
    h('span.note', null, `Page ${trail.length}`),
    button('Next', () => load([...trail, next], 'next'), { class: 'next', disabled: !next }));
}

/** @param {Error} error */
export const toastError = (error) => toast(error.message, 'bad');

/** Tells for a moment that something was done, or went wrong. */
export function toast(text, tone = 'good') {
  const shown = h('p.notice', { class: tone }, sentence(text));
  document.querySelector('.toasts')?.replaceChildren(shown);
  setTimeout(() => shown.remove(), tone === 'good' ? 4000 : 12000);
}
