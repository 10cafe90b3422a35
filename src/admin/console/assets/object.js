// One object: what is said of it, a preview, its versions and copies, and what can be done with it.

import { session } from './api.js';
import { crumbsTo, loadBucket, may } from './bucket.js';
import { sh } from './commands.js';
import { copiesCard } from './copies.js';
import { askToDelete } from './deletion.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes, count, moment } from './format.js';
import { editLegalHold, editRetention, editTags, save, share } from './object-actions.js';
import { preview } from './preview.js';
import { backTo, to } from './routes.js';
import { call, list, request } from './s3.js';
import { COPY, MOVE, askToTransfer } from './transfer.js';
import { actions, badge, button, card, empty, facts, heading, note, problem, table, toastError } from './widgets.js';

const VERSIONS_MAX = 100;

/** A copy is encrypted as its request says, not as its source is: these headers say it, and these flags. */
const ENCRYPTION = [['x-amz-server-side-encryption', '--server-side-encryption'], ['x-amz-server-side-encryption-aws-kms-key-id', '--ssekms-key-id']];

async function restore(bucket, { key, version, class: kept }) {
  const head = await request('HEAD', { bucket, key, query: { versionId: version } }).catch(toastError);
  if (!(head instanceof Response)) return undefined;
  const encrypted = ENCRYPTION.map(([name, flag]) => ({ name, flag, value: head.headers.get(name) })).filter((it) => it.value);
  const headers = {
    'x-amz-copy-source': `${bucket}/${encodeURIComponent(key)}?versionId=${version}`, 'x-amz-storage-class': kept,
    ...Object.fromEntries(encrypted.map((it) => [it.name, it.value])),
  };
  const flags = ['--storage-class', kept, ...encrypted.flatMap((it) => [it.flag, it.value])];
  return ask({
    title: 'Restore this version', text: 'A copy of this version will become the current version.', action: 'Restore',
    line: () => sh`aws s3api copy-object --bucket ${bucket} --key ${key} --copy-source ${`${bucket}/${key}?versionId=${version}`} ${flags}`,
    run: () => call('PUT', { bucket, key, headers }),
  });
}

/** Headers come as one character for each byte, and writers mostly mean UTF-8. */
const utf8 = (text) => new TextDecoder().decode(Uint8Array.from(text, (character) => character.charCodeAt(0)));

function detailsCard({ bucket, key, version }, headers, tags, edit) {
  const get = (name) => headers.get(name) && utf8(headers.get(name));
  const editable = (value, control) => (control ? [value || 'none', ' ', control] : value);
  const size = Number(get('content-length'));
  const metadata = [...headers.keys()].filter((name) => name.startsWith('x-amz-meta-')).map((name) => [name, get(name)]);
  const line = sh`aws s3api get-object --bucket ${bucket} --key ${key} ${version ? ['--version-id', version] : []} ${`./${key.split('/').at(-1) || 'object'}`}`;
  return card('Details', { line }, facts({
    Key: key,
    Size: size < 1024 ? bytes(size) : `${bytes(size)} (${count(size)} bytes)`,
    'Last modified': moment(get('last-modified')),
    'Content type': get('content-type'),
    'Content encoding': get('x-stored-content-encoding'),
    'Cache control': get('x-stored-cache-control'),
    ETag: get('etag'),
    'Version ID': get('x-amz-version-id'),
    'Storage class': get('x-amz-storage-class') ?? 'STANDARD',
    Encryption: get('x-amz-server-side-encryption'),
    Retention: editable(get('x-amz-object-lock-mode') && `${get('x-amz-object-lock-mode')} until ${moment(get('x-amz-object-lock-retain-until-date'))}`, edit.retention),
    'Legal hold': editable(get('x-amz-object-lock-legal-hold'), edit.hold),
    Expiration: get('x-amz-expiration'),
    Tags: !tags ? 'cannot be read' : editable(tags.length > 0 && h('span.badges', null, tags.map((tag) => h('span.tag', null, `${tag.Key} = ${tag.Value}`))), edit.tags),
    ...Object.fromEntries(metadata),
  }));
}

async function versionsCard(bucket, key, changed) {
  const page = await list({ bucket: bucket.name, prefix: key, versions: true, most: VERSIONS_MAX });
  const versions = page.objects.filter((it) => it.key === key);
  const does = (label, act) => button(label, async () => (await act()) && changed(), { class: 'quiet' });
  const offers = (it) => may(bucket, 'write') && actions(!it.isMarker && !it.isLatest && does('Restore', () => restore(bucket.name, it)),
    does(!it.isMarker ? 'Delete' : it.isLatest ? 'Undelete' : 'Remove', () => askToDelete(bucket, [it], { versions: true })));
  const written = (it) => (it.isMarker ? moment(it.modified) : h('a', { href: to('object', { bucket: bucket.name, key, version: it.version }) }, moment(it.modified)));
  return versions.length > 0 && card('Versions', { line: sh`aws s3api list-object-versions --bucket ${bucket.name} --prefix ${key}` }, table('Versions', [
    { title: 'Last modified', cell: (it) => [written(it), ' ', it.isLatest && badge('current', 'info')] },
    { title: 'Size', kind: 'number', cell: (it) => (it.isMarker ? badge('delete marker', 'warn') : bytes(it.size)) },
    { kind: 'offers', cell: offers },
  ], versions), page.next && versions.length === VERSIONS_MAX && note(`Showing the newest ${VERSIONS_MAX} versions. To see all versions, open the folder and select “Show versions”.`));
}

/** A HEAD has no room for a reason, so its status is all that there is. */
function absence({ status, message }, bucket) {
  if (status === 404) return empty(bucket.versioning ? 'This object has no current version.' : 'This object does not exist.');
  if (status === 403) return empty('You do not have permission to read this object.');
  return status === 400 ? empty('The console cannot read this object.', note('The object is encrypted with a customer-provided key (SSE-C), or the version does not exist.')) : problem({ message });
}

/** A place for what comes later, or fails by itself. */
function later(coming) {
  const place = h('div');
  coming.then((content) => fill(place, content), (error) => fill(place, problem(error)));
  return place;
}

export async function show(page) {
  const { bucket: name, key, version } = page.parameters;
  if (!key) throw new Error('the URL does not specify an object key');
  const object = { bucket: name, key, version };
  const target = (query) => ({ bucket: name, key, query: { ...query, versionId: version } });
  const [bucket, head] = await Promise.all([loadBucket(name), request('HEAD', target()).catch((error) => ({ error }))]);
  // The count of tags is absent without the permission to read them, so an editor that relied on it could erase tags.
  const tags = !head.error && await call('GET', target({ tagging: '' })).then((it) => it.TagSet ?? [], () => null);
  const editor = (label, act) => may(bucket, 'write') && button('Edit', async () => (await act()) && page.reload(), { class: 'quiet', 'aria-label': label });
  // A lock applies to the version that the page shows, even if the object has been overwritten since.
  const locked = { ...object, version: head.headers?.get('x-amz-version-id') };
  const edit = {
    tags: editor('Edit tags', () => editTags(object, tags)),
    retention: bucket.is_locked && editor('Edit retention', () => editRetention(locked, head.headers)),
    hold: bucket.is_locked && editor('Edit legal hold', () => editLegalHold(locked, head.headers)),
  };
  const folder = key.slice(0, key.lastIndexOf('/') + 1);
  const remove = async () => {
    if (await askToDelete(bucket, [{ key, version }], { versions: Boolean(version) })) location.hash = backTo(to('objects', { bucket: name, prefix: folder }));
  };
  const changed = () => (version ? location.assign(to('object', { bucket: name, key })) : page.reload());
  const transfer = (mode) => askToTransfer(mode, bucket, folder, [{ key, version, size: Number(head.headers.get('content-length')) }]).then((done) => {
    if (!done || page.signal.aborted) return;
    if (mode === MOVE) location.hash = backTo(to('objects', { bucket: name, prefix: folder }));
    else page.reload();
  }, toastError);
  const controls = !head.error && [may(bucket, 'write') && button('Delete', remove), button('Copy to…', () => transfer(COPY)),
    may(bucket, 'write') && !version && button('Move or rename…', () => transfer(MOVE)), button('Share', () => share(object)),
    button('Download', () => save(object), { class: 'primary' })];
  page.title(key);
  fill(page.root, crumbsTo('objects', name, key), heading(key.slice(folder.length) || key, controls),
    version && h('p.notice.info', null, 'You are viewing a specific version of this object. ', h('a', { href: to('object', { bucket: name, key }) }, 'View the current version')),
    h('div.columns', null,
      h('div.stack', null, head.error ? card(null, {}, absence(head.error, bucket))
        : detailsCard(object, head.headers, tags, edit), bucket.versioning && later(versionsCard(bucket, key, changed))),
      h('div.stack', null, !head.error && card('Preview', {}, later(preview(target(), head.headers))), session.is_operator && !version && later(copiesCard(object)))));
}
