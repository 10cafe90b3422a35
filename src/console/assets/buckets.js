// The buckets that a session sees, and new ones.

import { admin, own, session } from './api.js';
import { LEVELS, traits } from './bucket.js';
import { lastStatus } from './cluster.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { count, moment, quota, replicaCount } from './format.js';
import { rateLimits } from './rate-limits.js';
import { to } from './routes.js';
import { request } from './s3.js';
import { badge, button, card, empty, field, heading, note, table, toast } from './widgets.js';

const SHOWN_MAX = 500;
const NAME = { label: 'Name', name: 'name', required: true, minlength: 3, maxlength: 63, help: 'Use 3 to 63 lowercase letters, numbers, periods and hyphens.' };

async function createAsOperator() {
  const [keys, status] = await Promise.all([admin('GET', 'keys'), lastStatus()]);
  const owners = keys.map((key) => ({ value: key.access_key_id, label: `${key.name} (${key.access_key_id})` }));
  return ask({
    title: 'Create bucket', action: 'Create',
    fields: [NAME,
      { label: 'Owner', name: 'owner', options: [...owners, { value: '', label: 'None (access requires a grant)' }] },
      { label: 'Consistency level', name: 'level', options: LEVELS, value: status.default_level, help: 'If you are not sure, choose strong.' },
      { label: 'Replication factor', name: 'n', type: 'number', min: 1, max: 16, value: 3, required: true, help: 'You cannot change this after the bucket is created.' }],
    line: ({ name, owner, level, n }) => sh`quorate bucket create ${name || 'NAME'} --level ${level} --n ${n} ${owner ? ['--owner', owner] : []}`,
    run: async ({ name, owner, level, n }) => (await admin('POST', 'buckets', { name, level, n: Number(n), owner: owner || null })).name,
  });
}

const createAsOwner = () => ask({
  title: 'Create bucket', action: 'Create', fields: [NAME],
  line: ({ name }) => sh`aws s3 mb ${`s3://${name || 'NAME'}`}`,
  run: async ({ name }) => {
    // With a slash it would name an object, and put an empty one there.
    if (!/^[a-z0-9][a-z0-9.-]*$/.test(name)) throw new Error(`'${name}' is not a valid bucket name: use only lowercase letters, numbers, periods and hyphens`);
    await request('PUT', { bucket: name });
    return name;
  },
});

async function create() {
  const made = await (session.is_operator ? createAsOperator() : createAsOwner()).catch((error) => toast(error.message, 'bad'));
  if (made) location.hash = to('objects', { bucket: made.result });
}

function access(bucket) {
  if (session.is_operator) return bucket.used_as ?? badge('no access key', 'warn');
  return bucket.rights.includes('owner') ? 'full control' : bucket.rights.join(', ');
}

function listing(buckets) {
  if (!buckets.length) return empty('No buckets match your search.');
  return [table('Buckets', [
    { title: 'Bucket', kind: 'name long', cell: (it) => [h('a', { href: to('objects', { bucket: it.name }) }, it.name), ' ', traits(it)] },
    { title: 'Consistency level', cell: (it) => it.level },
    { title: 'Replication factor', kind: 'number wide-only', cell: replicaCount },
    { title: session.is_operator ? 'Accessed as' : 'Permissions', kind: 'wide-only', cell: access },
    { title: 'Quota', kind: 'wide-only', cell: (it) => quota(it.quota) },
    { title: 'Rate limits', kind: 'prose wide-only', cell: (it) => rateLimits(it.rate_limits) },
    { title: 'Created', kind: 'number wide-only', cell: (it) => moment(it.created_unix_ms) },
  ], buckets.slice(0, SHOWN_MAX)), buckets.length > SHOWN_MAX && note(`Showing the first ${SHOWN_MAX} of ${count(buckets.length)} buckets.`)];
}

export async function show(page) {
  const buckets = (await own('GET', 'buckets')).sort((a, b) => (a.name < b.name ? -1 : 1));
  const shown = h('div', null, buckets.length ? listing(buckets) : empty('No buckets', note('Create a bucket to start storing objects.')));
  const filter = buckets.length > 10 && field({ label: 'Find buckets by name', type: 'search', oninput: ({ target }) => fill(shown, listing(buckets.filter((it) => it.name.includes(target.value)))) });
  fill(page.root, heading('Buckets', button('Create bucket', create, { class: 'primary' })),
    card(null, { line: session.is_operator ? 'quorate bucket list' : 'aws s3 ls' }, filter, shown));
}
