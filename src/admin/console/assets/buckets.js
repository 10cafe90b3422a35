// The buckets that a session sees, and new ones.

import { admin, own, session } from './api.js';
import { LEVELS, hasOnlyValueRights, permissions, traits } from './bucket.js';
import { lastStatus } from './cluster.js';
import { sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE, bytes, count, moment, parseBytes, quota, replicaCount } from './format.js';
import { rateLimits } from './rate-limits.js';
import { to } from './routes.js';
import { call, request } from './s3.js';
import { badge, button, card, empty, field, heading, note, problem, table, toastError } from './widgets.js';

const SHOWN_MAX = 500;
const COUNTED_AT_ONCE = 20;
const NAME = { label: 'Name', name: 'name', required: true, minlength: 3, maxlength: 63, help: 'Use 3 to 63 lowercase letters, numbers, periods and hyphens.' };

const OPTIONS = [
  { label: 'Enable versioning', name: 'versioning', type: 'checkbox' },
  { label: 'Enable Object Lock, which includes versioning and cannot be disabled', name: 'lock', type: 'checkbox' }];
const KV_MODE = { label: 'Key-value mode', name: 'kv', help: 'You cannot change this later.',
  options: [{ value: '', label: 'default: siblings at quorum or eventual' },
    { value: 'siblings', label: 'siblings: always writable, keeps concurrent values' }, { value: 'strong', label: 'strong: one value per key, with compare-and-swap' }] };
const NO_OWNER = '(none)';
const PRIVATE = 'A new bucket is private.';

/** The settings that follow the creation of a bucket, each with its command. */
function furtherSteps({ name: typed, versioning, lock, quota: most }) {
  const name = typed || 'NAME';
  const put = (resource, root, content) => () => call('PUT', { bucket: name, query: { [resource]: '' }, root, content });
  return [
    most && { what: 'quota', line: sh`quorate bucket set ${name} --quota ${most}`, run: () => admin('PATCH', `buckets/${name}`, { max_bytes: parseBytes(most) }) },
    (versioning || lock) && { what: 'versioning', line: sh`aws s3api put-bucket-versioning --bucket ${name} --versioning-configuration Status=Enabled`,
      run: put('versioning', 'VersioningConfiguration', { Status: 'Enabled' }) },
    lock && { what: 'Object Lock', line: sh`aws s3api put-object-lock-configuration --bucket ${name} --object-lock-configuration ObjectLockEnabled=Enabled`,
      run: put('object-lock', 'ObjectLockConfiguration', { ObjectLockEnabled: 'Enabled' }) },
  ].filter(Boolean);
}

const askToCreate = (form, line, create) => ask({
  title: 'Create bucket', action: 'Create', ...form,
  line: (values) => [line({ ...values, name: values.name || 'NAME' }), ...furtherSteps(values).map((step) => step.line)].join('\n'),
  run: async (values) => {
    await create(values);
    const failed = [];
    for (const { what, run } of furtherSteps(values)) await run().catch((error) => failed.push(`${what} (${error.message})`));
    if (failed.length) tell('Bucket created with missing settings', problem({ message: `the bucket was created, but without ${failed.join(' and ')}`, next: 'complete its configuration on the Settings tab' }));
    return { name: values.name, isComplete: !failed.length };
  },
});

async function createAsOperator() {
  const [accounts, status] = await Promise.all([admin('GET', 'accounts'), lastStatus()]);
  const owners = accounts.map((it) => ({ value: it.access_key_id, label: `${it.name} (${it.access_key_id})` }));
  // The root credential is the operator's own. Any other account gets a bucket only by the operator's choice.
  const root = accounts.find((it) => it.is_default);
  const ownerField = { label: 'Owner', name: 'owner', prompt: 'Choose an account', value: root?.access_key_id, help: 'The owner has full control of the bucket.',
    options: [...owners, { value: NO_OWNER, label: 'None (access requires a grant)' }] };
  const folded = [...OPTIONS, { label: 'Quota', name: 'quota', placeholder: 'No limit, or a size such as 100GiB' }, root && ownerField,
    { label: 'Consistency level', name: 'level', options: LEVELS, value: status.default_level, help: 'If you are not sure, choose strong.' },
    { label: 'Replication factor', name: 'n', type: 'number', min: 1, max: 16, value: 3, required: true, help: 'You cannot change this after the bucket is created.' },
    KV_MODE];
  const line = ({ name, owner, level, n, kv }) => sh`quorate bucket create ${name} --level ${level} --n ${n} ${[owner !== NO_OWNER && ['--owner', owner || 'KEYID'], Boolean(kv) && ['--kv', kv]]}`;
  return askToCreate({ text: PRIVATE, fields: [NAME, !root && ownerField], folded }, line, ({ name, owner, level, n, kv, quota: most, versioning, lock }) => {
    if (most) parseBytes(most);
    if ((versioning || lock) && (level !== 'strong' || owner === NO_OWNER)) throw new Error('versioning and Object Lock require an owner and the consistency level strong');
    return admin('POST', 'buckets', { name, level, n: Number(n), kv: kv || undefined, owner: owner === NO_OWNER ? null : owner });
  });
}

const createAsOwner = () => askToCreate({ text: PRIVATE, fields: [NAME], folded: [...OPTIONS, KV_MODE] },
  ({ name, kv }) => (kv ? sh`quorate kv create-bucket ${name} --kv ${kv}` : sh`aws s3 mb ${`s3://${name}`}`),
  async ({ name, kv, versioning, lock }) => {
    // With a slash it would name an object, and put an empty one there.
    if (!/^[a-z0-9][a-z0-9.-]*$/.test(name)) throw new Error(`'${name}' is not a valid bucket name: use only lowercase letters, numbers, periods and hyphens`);
    // S3 accepts the creation of a bucket that the caller already owns, and the further steps would then change that bucket.
    if ((await own('GET', 'buckets')).some((it) => it.name === name)) throw new Error(`a bucket named '${name}' already exists`);
    await request('PUT', { bucket: name, headers: { ...(kv && { 'x-quorate-kv': kv }), ...((versioning || lock) && { 'x-quorate-level': 'strong' }) } });
  });

export async function createBucket(page) {
  const made = await (session.is_operator ? createAsOperator() : createAsOwner()).catch(toastError);
  if (made?.result.isComplete) location.hash = to('objects', { bucket: made.result.name });
  else if (made) page.reload();
}

function access(bucket) {
  if (session.is_operator) return bucket.used_as ?? badge('no access key', 'warn');
  return permissions(bucket, bucket.rights.includes('owner') ? 'full control' : undefined);
}

/** Formats one amount of a bucket's usage, which is undefined while it is being counted and null if it is unknown. */
function amount(usage, select, format) {
  if (!usage) return usage === null ? NONE : '…';
  const number = select(usage);
  if (number === undefined) return NONE;
  if (usage.is_complete) return format(number);
  return h('span', { title: 'Some nodes did not respond, so the count is incomplete.' }, number ? `≥ ${format(number)}` : 'unknown');
}

function listing(buckets, usage) {
  if (!buckets.length) return empty('No buckets match your search.');
  const limits = (it) => [quota(it.quota), rateLimits(it.rate_limits)].filter((text) => text !== 'none').join(', ') || 'none';
  const hasValues = buckets.some((it) => usage.get(it.name)?.values?.objects);
  return [table('Buckets', [
    { title: 'Bucket', kind: 'name prose roomy', cell: (it) => [h('a', { href: to(hasOnlyValueRights(it) ? 'values' : 'objects', { bucket: it.name }) }, it.name), ' ', traits(it)] },
    { title: 'Objects', kind: 'number', cell: (it) => amount(usage.get(it.name), ({ objects }) => objects?.objects, count) },
    { title: 'Size', kind: 'number', cell: (it) => amount(usage.get(it.name), ({ holds, values }) => (holds ?? values).bytes, bytes) },
    ...(hasValues ? [{ title: 'Entries', kind: 'number', cell: (it) => amount(usage.get(it.name), ({ values }) => values?.objects, count) }] : []),
    { title: 'Consistency level', kind: 'wide-only', cell: (it) => it.level },
    { title: 'Replicas', kind: 'number wide-only', cell: replicaCount },
    { title: session.is_operator ? 'Accessed as' : 'Permissions', kind: 'wide-only', cell: access },
    { title: 'Limits', kind: 'prose wide-only', cell: limits },
    { title: 'Created', kind: 'number wide-only', cell: (it) => moment(it.created_unix_ms) },
  ], buckets.slice(0, SHOWN_MAX)), buckets.length > SHOWN_MAX && note(`Showing the first ${SHOWN_MAX} of ${count(buckets.length)} buckets.`)];
}

export async function show(page) {
  const buckets = (await own('GET', 'buckets')).sort((a, b) => (a.name < b.name ? -1 : 1));
  const [shown, usage] = [h('div'), new Map()];
  let [find, isCounting] = [page.parameters.find ?? '', false];
  const matching = () => buckets.filter((it) => it.name.includes(find));
  // Counting can be slow, so the list appears first and receives the usage of a few buckets at a time.
  const draw = async () => {
    update(shown, buckets.length ? listing(matching(), usage) : empty('No buckets', note('Create a bucket to start storing objects.')));
    const names = matching().slice(0, SHOWN_MAX).map((it) => it.name).filter((name) => !usage.has(name)).slice(0, COUNTED_AT_ONCE);
    if (isCounting || !names.length || page.signal.aborted) return;
    isCounting = true;
    const counts = new Map(Object.entries(await own('POST', 'usage', names).catch(() => ({}))));
    names.forEach((name) => usage.set(name, counts.get(name) ?? null));
    isCounting = false;
    draw();
  };
  const oninput = ({ target }) => {
    find = target.value;
    history.replaceState(null, '', to('buckets', { find }));
    draw();
  };
  const filter = (buckets.length > 10 || find) && field({ label: 'Find buckets by name', type: 'search', value: find, oninput });
  fill(page.root, heading('Buckets', button('Refresh', page.reload), button('Create bucket', () => createBucket(page), { class: 'primary' })),
    card(null, { line: session.is_operator ? 'quorate bucket list' : 'aws s3 ls' }, filter, shown));
  draw();
}
