// Deleting objects, versions and whole folders, a page at a time.

import { s3Url, sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { count, counted } from './format.js';
import { call, explanation, list, request } from './s3.js';
import { bar, toast } from './widgets.js';

/** S3 takes a thousand at once, but then the progress would stand still for long. */
const BATCH = 250;
const NAMED_MAX = 5;
/** Characters that XML cannot hold: keys with them are deleted one by one. */
const NO_XML = /[^\t\n\r\x20-\ufffd]/;

async function deleteBatch(bucket, objects, signal) {
  for (const { key, version } of objects.filter((it) => NO_XML.test(it.key))) {
    await request('DELETE', { bucket, key, query: { versionId: version }, signal });
  }
  const named = objects.filter((it) => !NO_XML.test(it.key)).map((it) => ({ Key: it.key, VersionId: it.version }));
  if (!named.length) return [];
  const answer = await call('POST', { bucket, query: { delete: '' }, root: 'Delete', content: { Quiet: true, Objects: named }, signal });
  return answer.Errors ?? [];
}

async function* batches(bucket, rows, versions, signal) {
  yield rows.filter((row) => !row.isFolder);
  for (const { key: prefix } of rows.filter((row) => row.isFolder)) {
    let from = null;
    do {
      const page = await list({ bucket, prefix, versions, from, most: BATCH, signal });
      yield page.objects;
      from = page.next;
    } while (from);
  }
}

function line(bucket, versions, { key, version, isFolder }) {
  if (!isFolder) return version ? sh`aws s3api delete-object --bucket ${bucket} --key ${key} --version-id ${version}` : sh`aws s3 rm ${s3Url(bucket, key)}`;
  // The AWS CLI has no command for all versions below a prefix.
  return versions ? sh`mc rm --recursive --force --versions ${`quorate/${bucket}/${key}`}` : sh`aws s3 rm --recursive ${s3Url(bucket, key)}`;
}

function consequence(bucket, rows, versions) {
  const folders = rows.some((row) => row.isFolder) ? 'Deleting a folder deletes all objects in it. ' : '';
  const markers = rows.some((row) => row.isMarker || row.isFolder) ? ' Removing a delete marker deletes no data, and can make a deleted object visible again.' : '';
  if (versions) return `${folders}The versions will be permanently deleted. The newest remaining version of each object becomes the current version.${markers}`;
  return folders + (bucket.versioning === 'Enabled' ? 'Deleting adds delete markers. Previous versions are retained and can be restored.' : 'This cannot be undone.');
}

/** The words for a selection of delete markers only, whose removal loses no data. */
function markerWords(rows) {
  const [markers, done] = [rows.length > 1 ? 'delete markers' : 'delete marker', (number) => `${counted(number, 'delete marker')} removed`];
  return rows.some((row) => row.isLatest)
    ? { title: 'Undelete', action: 'Undelete', done, text: `Removing the ${markers} makes the previous version current again. No data is deleted.` }
    : { title: `Remove ${markers}`, action: 'Remove', done, text: 'A newer version exists, so the current version does not change. No data is deleted.' };
}

/** Asks, and deletes `rows`: objects, versions of them, or folders; with `versions`, all versions in these folders. */
export function askToDelete(bucket, rows, { versions, fields } = {}) {
  const names = rows.slice(0, NAMED_MAX).map((row) => h('li', null, row.key || `All objects in ${bucket.name}`));
  const { text, done, ...words } = rows.every((row) => row.isMarker) ? markerWords(rows) : {
    title: 'Delete', action: 'Delete', isDangerous: true, text: consequence(bucket, rows, versions),
    done: (number) => `${counted(number, versions ? 'version' : 'object')} deleted`,
  };
  return ask({
    ...words, fields,
    text: [h('ul.names', null, names, rows.length > NAMED_MAX && h('li', null, `and ${count(rows.length - NAMED_MAX)} more`)),
      h('p', null, text)],
    line: () => rows.map((row) => line(bucket.name, versions, row)).join('\n'),
    run: async (_, progress, signal) => {
      let [deleted, refused, first] = [0, 0, null];
      const tell = () => {
        const endless = bar(0, 1, 'Deleting');
        endless.removeAttribute('value');
        fill(progress, endless, h('p', { role: 'status' }, `${count(deleted)} deleted so far. Choose Cancel to stop.`));
      };
      tell();
      for await (const objects of batches(bucket.name, rows, versions, signal)) {
        const errors = await deleteBatch(bucket.name, objects, signal);
        [deleted, refused, first] = [deleted + objects.length - errors.length, refused + errors.length, first ?? errors[0]];
        tell();
      }
      if (refused) throw new Error(`${count(deleted)} deleted, ${count(refused)} failed. The first failure was ${first.Key}: ${explanation(first)}`);
      toast(done(deleted));
    },
  });
}
