// What is around every page: the menu, the cluster's health, uploads. It shows the page that the address names.

import { session, signOut } from './api.js';
import { HEALTH, onStatus, watchCluster } from './cluster.js';
import { fill, h, update } from './dom.js';
import { PAGES, current, to } from './routes.js';
import { showTemporaryCredentials } from './temporary-credentials.js';
import { tray } from './uploads.js';
import { badge, button, empty, heading, problem } from './widgets.js';

const THEME = 'quorate.theme';

/** What a page is given. It draws into `root`; `signal` tells when it is left. */
class Page {
  constructor(parameters, signal, reload) {
    Object.assign(this, { parameters, signal, reload, root: h('div.page'), trouble: h('div') });
  }

  title(text) {
    if (!this.signal.aborted) document.title = `${text} · Quorate`;
  }

  /** Calls `step` now, and again and again while the page is seen. Returns what calls it out of turn. */
  async every(milliseconds, step) {
    const attempt = () => step().then(() => update(this.trouble), (error) => update(this.trouble, problem(error)));
    const again = () => setTimeout(async () => {
      if (this.signal.aborted) return;
      if (!document.hidden) await attempt();
      again();
    }, milliseconds);
    await attempt();
    again();
    return attempt;
  }
}

function switchTheme() {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
  dataset.theme = isDark ? 'light' : 'dark';
  localStorage.setItem(THEME, dataset.theme);
}

async function leave() {
  await signOut();
  // Nothing that the session saw stays in the tab.
  history.replaceState(null, '', location.pathname);
  location.reload();
}

function healthSign(signal) {
  const sign = h('a.health', { href: to('cluster'), 'aria-live': 'polite' });
  onStatus(signal, ({ status, error }) => {
    const { word, tone } = error ? { word: 'Unreachable', tone: 'bad' } : HEALTH[status.health.level];
    update(sign, badge(word, tone));
  });
  watchCluster(signal);
  return sign;
}

const isAllowed = (page) => session.is_operator || !page.isForOperators;

function menu(chosen) {
  const entries = Object.entries(PAGES).filter(([, page]) => page.menu && isAllowed(page));
  return entries.map(([name, page]) => h('a', { href: to(name), 'aria-current': name === chosen && 'page' }, page.menu));
}

async function draw(page, known) {
  if (!known || !isAllowed(known)) {
    page.title('Page not found');
    fill(page.root, heading('Page not found'), empty(known ? 'Sign in with the admin token to view this page.' : 'Check the URL and try again.'));
    return;
  }
  try {
    page.title(known.menu ?? page.parameters.bucket ?? PAGES[known.under].menu);
    await (await known.load()).show(page);
  } catch (error) {
    fill(page.root, heading('Cannot load this page'), problem(error), h('p', null, button('Try again', page.reload)));
  }
}

/** Shows the frame and its pages until `signal` tells that the session has ended. */
export function show(signal) {
  const [nav, main] = [h('nav', { 'aria-label': 'Pages' }), h('main')];
  let left;
  const route = async () => {
    left?.abort();
    left = new AbortController();
    const { name: named, parameters } = current();
    const name = named || (session.is_operator ? 'cluster' : 'buckets');
    const known = Object.hasOwn(PAGES, name) ? PAGES[name] : null;
    const page = new Page(parameters, AbortSignal.any([left.signal, signal]), route);
    update(nav, menu(known?.under ?? name));
    main.setAttribute('aria-busy', 'true');
    await draw(page, known);
    if (page.signal.aborted) return;
    main.removeAttribute('aria-busy');
    fill(main, page.trouble, page.root);
    scrollTo(0, 0);
    main.querySelector('h1')?.focus({ preventScroll: true });
  };
  if (localStorage.getItem(THEME)) document.documentElement.dataset.theme = localStorage.getItem(THEME);
  const who = h('div.who', null, session.is_operator && healthSign(signal),
    h('span.note.wide-only', null, session.name ?? 'operator'),
    session.is_temporary && button('Temporary credentials', showTemporaryCredentials, { class: 'quiet' }),
    button('◐', switchTheme, { class: 'quiet', 'aria-label': 'Switch between light and dark theme', title: 'Switch theme' }),
    button('Sign out', leave, { class: 'quiet' }));
  const brand = h('a.brand', { href: '#/' }, h('img', { src: 'icon.svg', alt: '' }), 'Quorate');
  fill(document.body, h('header', null, brand, nav, who), main, tray(), h('div.toasts', { role: 'status' }));
  addEventListener('hashchange', () => {
    document.querySelectorAll('dialog').forEach((dialog) => dialog.close());
    route();
  }, { signal });
  // A file that is dropped beside its place would replace the page.
  for (const kind of ['dragover', 'drop']) addEventListener(kind, (event) => event.preventDefault(), { signal });
  route();
}
