// Which pages there are, and their addresses. All after the `#` stays in the browser.

/** By name: the file that shows it, and the entry of the menu that it belongs to. */
export const PAGES = {
  cluster: { load: () => import('./overview.js'), menu: 'Cluster', isForOperators: true },
  ring: { load: () => import('./ring.js'), menu: 'Ring', isForOperators: true },
  layout: { load: () => import('./layout.js'), menu: 'Layout', isForOperators: true },
  repair: { load: () => import('./repair.js'), menu: 'Repair', isForOperators: true },
  integrity: { load: () => import('./integrity.js'), menu: 'Integrity', isForOperators: true },
  buckets: { load: () => import('./buckets.js'), menu: 'Buckets' },
  objects: { load: () => import('./objects.js'), under: 'buckets' },
  object: { load: () => import('./object.js'), under: 'buckets' },
  settings: { load: () => import('./settings.js'), under: 'buckets' },
  credentials: { load: () => import('./credentials.js'), menu: 'Access keys', isForOperators: true },
  users: { load: () => import('./users.js'), menu: 'Identities', isForOperators: true },
  groups: { load: () => import('./groups.js'), under: 'users', isForOperators: true },
  policies: { load: () => import('./policies.js'), under: 'users', isForOperators: true },
  roles: { load: () => import('./roles.js'), under: 'users', isForOperators: true },
};

/** The address of a page; parameters without a value are left out. */
export function to(page, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `#/${page}${query && `?${query}`}`;
}

/** The page that the browser's address names. */
export function current() {
  const [, name, query] = /^#\/([a-z]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { name, parameters: Object.fromEntries(new URLSearchParams(query)) };
}
