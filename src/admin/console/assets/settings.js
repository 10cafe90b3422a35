// A bucket's settings, and its end.

import { ACCESS, askForAccess, askForObjectAcls } from './access.js';
import { admin, session } from './api.js';
import { bucketHeading, loadBucket, may, mayUseValues, permissions } from './bucket.js';
import { sh } from './commands.js';
import { compressionFacts, loadCompression } from './compression.js';
import { askToDelete } from './deletion.js';
import { ask } from './dialog.js';
import { SETTINGS } from './documents.js';
import { fill, h } from './dom.js';
import { editorCard } from './editor.js';
import { bytes, counted, moment, quota, replicaCount } from './format.js';
import { askToDeletePrefix } from './kv.js';
import { rateLimits } from './rate-limits.js';
import { to } from './routes.js';
import { request } from './s3.js';
import { survived } from './servers.js';
import { actions, button, card, facts, note, problem, table, toast, toastError } from './widgets.js';

/** What cannot be undone is done only by who types the bucket's name. */
function confirmation(name) {
  return { label: `Enter ${name} to confirm`, name: 'name', required: true, pattern: name.replaceAll('.', '\\.') };
}

async function deleteBucket({ name }) {
  const deleted = await ask({
    title: `Delete ${name}`, text: 'The bucket must be empty. Its configuration will also be deleted.', action: 'Delete', isDangerous: true,
    fields: [confirmation(name)],
    line: () => (session.is_operator ? sh`quorate bucket delete ${name}` : sh`aws s3 rb ${`s3://${name}`}`),
    run: () => (session.is_operator ? admin('DELETE', `buckets/${name}`) : request('DELETE', { bucket: name })),
  });
  if (deleted) location.hash = to('buckets');
}

async function changeOwner({ name }, keys, owner) {
  const options = keys.filter((key) => key.owner_id !== owner).map((key) => ({ value: key.access_key_id, label: `${key.name} (${key.access_key_id})` }));
  const done = await ask({
    title: `Change the owner of ${name}`, action: 'Change owner', isDangerous: true,
    text: 'The bucket then counts toward the new owner\'s quota. The current owner and its users lose their access, and the notification and replication rules are deleted.',
    fields: [{ label: 'New owner', name: 'key', prompt: 'Choose an access key', options }],
    line: ({ key }) => sh`quorate bucket set-owner ${name} ${key || 'KEYID'}`,
    run: ({ key }) => admin('POST', `buckets/${name}/owner`, { access_key_id: key }),
  });
  if (done) toast([`The bucket now belongs to ${done.result.owner_name}`, ...done.result.warnings].join('; '), done.result.warnings.length ? 'warn' : 'good');
  return done;
}

/** The failures that the bucket survives now, for each way in which it stores data. */
function survival({ survives, parts, limited_by: limits, nodes_down: down }, servers) {
  const hasServers = servers.parts.length > 0;
  const describe = hasServers ? survived : (it) => `${counted(it.nodes, 'node')} or ${counted(it.zones, 'zone')}`;
  const column = (title, field) => ({ title, cell: ({ survives: { [field]: it } }) => (it ? describe(it) : 'exceeded') });
  return [table('Failures that the bucket survives', [
    { title: 'Data', kind: 'name', cell: (it) => it.name },
    column('Stays available', 'available'), column('Loses nothing', 'durable'), column('Loses no recent write', 'recent_writes'),
  ], hasServers ? servers.parts.map((it) => ({ name: it.name, survives: it })) : [{ name: 'whole bucket', survives }, ...parts]),
  note(`Limited by: ${limits.join(', ')}.`, down > 0 && ` These failures are in addition to ${counted(down, hasServers ? 'disk' : 'node')} down.`,
    ' Small bodies that are not packed yet are replicated bodies in every storage class.')];
}

function metadataReplicas({ metadata_replicas: now, metadata_replicas_wanted: wanted, narrow_because: reason }) {
  if (reason) return `${now} instead of ${wanted}, because ${reason}`;
  return now < wanted ? `${now}, widening to ${wanted}` : now;
}

const amount = (it) => (it?.objects ? `${bytes(it.bytes)} in ${counted(it.objects, 'object')}` : undefined);

async function generalCard(bucket, changed) {
  const [told, keys, compression, servers] = session.is_operator
    ? await Promise.all([admin('GET', `buckets/${bucket.name}`), admin('GET', 'keys'), loadCompression(bucket), admin('GET', `buckets/${bucket.name}/survival`)]) : [];
  const does = (label, act) => button(label, () => act().then((done) => done && changed(), toastError), { class: 'quiet' });
  const everything = [{ key: '', isFolder: true }];
  const empty = () => askToDelete(bucket, everything, { versions: Boolean(bucket.versioning), fields: [confirmation(bucket.name)] }).then(changed);
  return card('General', { line: told && sh`quorate bucket info ${bucket.name}` }, facts({
    Created: moment(bucket.created_unix_ms),
    Owner: told && [keys.find((key) => key.owner_id === told.owner_id)?.name ?? 'none', ' ', does('Change owner', () => changeOwner(bucket, keys, told.owner_id))],
    Access: [ACCESS[bucket.access], ' ', may(bucket, 'owner') && does('Change access', () => askForAccess(bucket))],
    'Object ACLs': [bucket.object_acls ? 'on' : 'off', ' ', may(bucket, 'owner') && does(bucket.object_acls ? 'Turn ACLs off' : 'Turn ACLs on', () => askForObjectAcls(bucket))],
    'Consistency level': bucket.level,
    'Key-value mode': bucket.kv,
    Guarantee: told?.label,
    'Replication factor': replicaCount(bucket),
    'Metadata replicas': told?.redundancy && metadataReplicas(told.redundancy),
    Ranges: told?.redundancy?.ranges,
    'Storage class': told ? `${bucket.class}, stored as ${told.kept_as}` : bucket.class,
    ...(compression && compressionFacts(compression)),
    Packed: amount(told?.packing?.packed),
    'To pack': amount(told?.packing?.pending),
    'Packing waits': told?.packing?.wait_reason,
    Quota: quota(bucket.quota),
    'Access logs': told?.logging ? `s3://${told.logging.target_bucket}/${told.logging.target_prefix}` : undefined,
    'Rate limits': rateLimits(bucket.rate_limits),
    [told ? 'Accessed as' : 'Your permissions']: told ? bucket.used_as ?? 'no access key' : permissions(bucket),
    Grants: told?.grants.map((it) => `${it.name ?? 'deleted access key'}: ${it.rights.join(', ')}`).join('; '),
  }), told?.redundancy && survival(told.redundancy, servers), !told && note('Only operators can change the consistency level, storage class, quota and rate limits.'),
  actions(may(bucket, 'read') && may(bucket, 'write') && button('Empty bucket', empty),
    mayUseValues(bucket, 'read') && mayUseValues(bucket, 'write') && button('Delete all key-value entries', () => askToDeletePrefix(bucket.name, '', [confirmation(bucket.name)]).then(changed)),
    (told || may(bucket, 'owner')) && button('Delete bucket', () => deleteBucket(bucket))));
}

export async function show(page) {
  const bucket = await loadBucket(page.parameters.bucket);
  const offered = Object.entries(SETTINGS).filter(([, it]) => (it.isForOperators ? session.is_operator : may(bucket, 'owner')));
  const [name, setting] = offered.find(([it]) => it === page.parameters.setting) ?? [];
  const link = (it, title) => h('a', { href: to('settings', { bucket: bucket.name, setting: it }), 'aria-current': it === name && 'page' }, title);
  const content = await (setting ? editorCard(bucket, setting, page.reload) : generalCard(bucket, page.reload)).catch(problem);
  const status = await setting?.status?.(bucket, page.reload).catch(problem);
  fill(page.root, bucketHeading(bucket, 'settings'), h('div.beside', null,
    h('nav.side', { 'aria-label': 'Settings' }, link(undefined, 'General'), offered.map(([it, { title }]) => link(it, title))),
    status ? h('div.stack', null, status, content) : content));
}
