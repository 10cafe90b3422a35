// A bucket's settings, and its end.

import { admin, session } from './api.js';
import { bucketHeading, loadBucket, may } from './bucket.js';
import { sh } from './commands.js';
import { askToDelete } from './deletion.js';
import { ask } from './dialog.js';
import { SETTINGS } from './documents.js';
import { fill, h } from './dom.js';
import { editorCard } from './editor.js';
import { moment, quota, replicaCount } from './format.js';
import { to } from './routes.js';
import { request } from './s3.js';
import { actions, button, card, facts, note, problem } from './widgets.js';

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

async function generalCard(bucket, changed) {
  const told = session.is_operator ? await admin('GET', `buckets/${bucket.name}`) : null;
  const everything = [{ key: '', isFolder: true }];
  const empty = () => askToDelete(bucket, everything, { versions: Boolean(bucket.versioning), fields: [confirmation(bucket.name)] }).then(changed);
  return card('General', { line: told && sh`quorate bucket info ${bucket.name}` }, facts({
    Created: moment(bucket.created_unix_ms),
    'Consistency level': bucket.level,
    Guarantee: told?.label,
    'Replication factor': replicaCount(bucket),
    'Storage class': told ? `${bucket.class}, stored as ${told.kept_as}` : bucket.class,
    Quota: quota(bucket.quota),
    [told ? 'Accessed as' : 'Your permissions']: told ? bucket.used_as ?? 'no access key' : bucket.rights.join(', '),
    Grants: told?.grants.map((it) => `${it.name ?? 'deleted access key'}: ${it.rights.join(', ')}`).join('; '),
  }), !told && note('Only operators can change the consistency level, storage class and quota.'),
  actions(may(bucket, 'read') && may(bucket, 'write') && button('Empty bucket', empty),
    (told || may(bucket, 'owner')) && button('Delete bucket', () => deleteBucket(bucket))));
}

export async function show(page) {
  const bucket = await loadBucket(page.parameters.bucket);
  const offered = Object.entries(SETTINGS).filter(([, it]) => (it.isForOperators ? session.is_operator : may(bucket, 'owner')));
  const [name, setting] = offered.find(([it]) => it === page.parameters.setting) ?? [];
  const link = (it, title) => h('a', { href: to('settings', { bucket: bucket.name, setting: it }), 'aria-current': it === name && 'page' }, title);
  const content = await (setting ? editorCard(bucket, setting, page.reload) : generalCard(bucket, page.reload)).catch(problem);
  fill(page.root, bucketHeading(bucket, 'settings'), h('div.beside', null,
    h('nav.side', { 'aria-label': 'Settings' }, link(undefined, 'General'), offered.map(([it, { title }]) => link(it, title))), content));
}
