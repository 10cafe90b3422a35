// Presets that make a bucket private or public. They replace the statements of the bucket policy that allow access to
// everyone, and retain all other statements.

import { absent } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { h, update } from './dom.js';
import { counted } from './format.js';
import { call, request } from './s3.js';
import { toast } from './widgets.js';

/** @typedef {{ preset: string, prefix: string, confirmed?: boolean }} Choice */

/** @type {Record<string, string>} */
export const ACCESS = { private: 'private', per_object: 'objects may be public through their ACLs', public: 'public' };

const PRESETS = [
  { value: 'private', label: 'Private' },
  { value: 'download', label: 'Public: download' },
  { value: 'list', label: 'Public: list and download' },
];

/**
 * Returns whether a policy statement allows something to anonymous callers.
 * @param {any} statement
 */
export const isForEveryone = (statement) => statement?.Effect === 'Allow'
  && (Boolean(statement.NotPrincipal) || [statement.Principal?.AWS ?? statement.Principal].flat().includes('*'));

/** @type {(bucket: string, choice: Choice) => object[]} */
function publicStatements(bucket, { preset, prefix }) {
  // A policy would read these characters as wildcards or variables.
  const pattern = `${prefix.replace(/[*?$]/g, (it) => `\${${it}}`)}*`;
  const allow = { Effect: 'Allow', Principal: '*' };
  const download = { ...allow, Action: ['s3:GetObject'], Resource: [`arn:aws:s3:::${bucket}/${pattern}`] };
  const list = { ...allow, Action: ['s3:ListBucket'], Resource: [`arn:aws:s3:::${bucket}`], ...(prefix && { Condition: { StringLike: { 's3:prefix': pattern } } }) };
  return preset === 'private' ? [] : preset === 'list' ? [download, list] : [download];
}

/**
 * Opens the dialog with the presets.
 * @param {{ name: string }} bucket
 */
export async function askForAccess({ name: bucket }) {
  const [policyAt, blockAt] = [{ bucket, query: { policy: '' } }, { bucket, query: { publicAccessBlock: '' } }];
  const [stored, block] = await Promise.all([request('GET', policyAt).then((it) => it.json(), absent), call('GET', blockAt).catch(absent)]);
  const statements = [stored?.Statement ?? []].flat();
  const replaced = statements.filter(isForEveryone).length;
  const ignoreAcls = { ...block, IgnorePublicAcls: true };
  /** @param {Choice} choice */
  const policy = (choice) => {
    const wanted = [...statements.filter((it) => !isForEveryone(it)), ...publicStatements(bucket, choice)];
    return wanted.length ? JSON.stringify({ ...stored, Version: '2012-10-17', Statement: wanted }) : null;
  };
  const warning = h('div');
  /** @param {Choice} choice */
  const line = (choice) => {
    const [document, isPrivate] = [policy(choice), choice.preset === 'private'];
    update(warning, isPrivate ? h('p.notice.info', null, 'Anonymous access ends, and public ACLs of the bucket and its objects are ignored.')
      : h('p.notice.warn', null, `Anyone who can reach the S3 API will be able to read ${choice.prefix ? `the objects under ${choice.prefix}` : 'every object'} without signing in.`));
    return [document ? sh`aws s3api put-bucket-policy --bucket ${bucket} --policy ${document}` : sh`aws s3api delete-bucket-policy --bucket ${bucket}`,
      isPrivate && sh`aws s3api put-public-access-block --bucket ${bucket} --public-access-block-configuration ${JSON.stringify(ignoreAcls)}`].filter(Boolean).join('\n');
  };
  /** @param {Choice} choice */
  const run = async (choice) => {
    const [body, isPrivate] = [policy(choice), choice.preset === 'private'];
    if (!isPrivate && !choice.confirmed) throw new Error('select the checkbox to confirm that these objects may become public');
    if (!isPrivate && (block?.BlockPublicPolicy || block?.RestrictPublicBuckets)) throw new Error('the setting “Block public access” forbids public policies on this bucket; change that setting first');
    await request(body ? 'PUT' : 'DELETE', { ...policyAt, body });
    if (isPrivate) await call('PUT', { ...blockAt, root: 'PublicAccessBlockConfiguration', content: ignoreAcls });
    toast(`Bucket ${bucket} is now ${isPrivate ? 'private' : 'public'}`);
  };
  return ask({
    title: `Access to ${bucket}`, action: 'Save', line, run,
    text: [replaced > 0 && h('p', null, `The preset replaces ${counted(replaced, 'public statement')} of the bucket policy. Other statements are retained.`), warning],
    fields: [{ label: 'Access', name: 'preset', options: PRESETS },
      { label: 'Public prefix', name: 'prefix', placeholder: 'All objects', 'data-for': 'public' },
      { label: 'I understand that these objects become public', name: 'confirmed', type: 'checkbox', 'data-for': 'public' }],
  });
}

/** @param {{ name: string, object_acls: boolean }} bucket */
export function askForObjectAcls({ name: bucket, object_acls: areOn }) {
  const [at, content] = [{ bucket, query: { ownershipControls: '' } }, { Rules: [{ ObjectOwnership: 'BucketOwnerPreferred' }] }];
  return ask({
    title: `Object ACLs of ${bucket}`, action: areOn ? 'Turn off' : 'Turn on', isDangerous: true,
    text: areOn ? 'Objects that only their ACL shares become private.'
      : 'An ACL can then make an object public. ACLs from before they were turned off apply again.',
    line: () => (areOn ? sh`aws s3api delete-bucket-ownership-controls --bucket ${bucket}`
      : sh`aws s3api put-bucket-ownership-controls --bucket ${bucket} --ownership-controls ${JSON.stringify(content)}`),
    run: () => (areOn ? request('DELETE', at) : call('PUT', { ...at, root: 'OwnershipControls', content })),
  });
}
