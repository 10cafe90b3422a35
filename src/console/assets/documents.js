// The settings of a bucket. Each is a document, in the form that the AWS CLI takes, and a form for its usual parts.
//
// A field names its place in the document by a `path`; what no field names stays as it is. A setting with `each` has a
// list of rules there, and its fields are those of one rule.

import { admin } from './api.js';
import { CLASSES, LEVELS } from './bucket.js';
import { sh } from './commands.js';
import { exactBytes, parseBytes } from './format.js';
import { call, request } from './s3.js';

const absent = (error) => (error.status === 404 && error.code !== 'NoSuchBucket' && error.code !== 'NOT_FOUND' ? null : Promise.reject(error));
const orNone = (options, label = 'none') => [{ value: '', label }, ...options];

/** How a setting is read, written and removed that S3 keeps under `resource`, and the AWS CLI's words for that. */
function ofS3({ resource, root, put, flag, remove }) {
  const at = (bucket) => ({ bucket: bucket.name, query: { [resource]: '' } });
  return {
    load: (bucket) => call('GET', at(bucket)).catch(absent),
    save: (bucket, content) => call('PUT', { ...at(bucket), root, content }),
    line: (bucket, content) => sh`aws s3api ${put} --bucket ${bucket.name} ${flag} ${JSON.stringify(content)}`,
    remove: remove && ((bucket) => request('DELETE', at(bucket))),
    removeLine: (bucket) => sh`aws s3api ${remove} --bucket ${bucket.name}`,
  };
}

const patch = (bucket, change) => admin('PATCH', `buckets/${bucket.name}`, change);

const level = {
  title: 'Level and class', isForOperators: true,
  about: 'The level says how many owners must answer. The class says how large objects are kept that are written without one.',
  fields: (now) => [
    { label: 'Level', path: 'level', options: LEVELS.some((it) => it.value === now.level) ? LEVELS : [...LEVELS, now.level] },
    { label: 'Storage class', path: 'class', options: CLASSES }],
  load: async (bucket) => ({ level: bucket.level, class: bucket.class }),
  save: (bucket, wanted) => patch(bucket, Object.fromEntries(Object.entries(wanted).filter(([name, value]) => value !== bucket[name]))),
  line: (bucket, wanted) => sh`quorate bucket set ${bucket.name} --level ${wanted.level} --class ${wanted.class}`,
};

const quota = {
  title: 'Quota', isForOperators: true, about: 'Writes beyond it are refused. Each version counts as an object. Leave a field empty for no limit.',
  fields: () => [{ label: 'Most bytes', path: 'max_bytes', placeholder: '100GiB' }, { label: 'Most objects', path: 'max_objects', kind: 'number' }],
  load: async ({ quota: { bytes, objects } }) => ({ max_bytes: bytes ? exactBytes(bytes) : undefined, max_objects: objects ?? undefined }),
  save: (bucket, wanted) => patch(bucket, { ...wanted, max_bytes: parseBytes(wanted.max_bytes ?? 0), max_objects: wanted.max_objects ?? 0 }),
  line: (bucket, wanted) => sh`quorate bucket set ${bucket.name} --quota ${wanted.max_bytes ?? 'none'} --max-objects ${wanted.max_objects ?? 'none'}`,
};

const versions = {
  title: 'Versions', about: 'With versions an overwritten or deleted object can be read again. They can be suspended, but not turned off.',
  ...ofS3({ resource: 'versioning', root: 'VersioningConfiguration', put: 'put-bucket-versioning', flag: '--versioning-configuration' }),
  fields: (now) => [{ label: 'Versioning', path: 'Status', options: now.Status ? ['Enabled', 'Suspended'] : orNone(['Enabled'], 'never kept') }],
};

const lock = {
  title: 'Object lock', about: 'A locked version cannot be deleted before its date. Object lock needs versions, and can never be turned off.',
  ...ofS3({ resource: 'object-lock', root: 'ObjectLockConfiguration', put: 'put-object-lock-configuration', flag: '--object-lock-configuration' }),
  blank: () => ({ ObjectLockEnabled: 'Enabled' }),
  warning: 'Object lock can never be turned off. In mode COMPLIANCE nobody can delete a new version before its date.',
  fields: () => [
    { label: 'Retention of new versions', path: 'Rule.DefaultRetention.Mode', options: orNone(['GOVERNANCE', 'COMPLIANCE']) },
    { label: 'For days', path: 'Rule.DefaultRetention.Days', kind: 'number' }],
};

const policy = {
  title: 'Policy', about: 'Who else may do what. What a policy denies is denied to the owner, too.',
  ...ofS3({ resource: 'policy', put: 'put-bucket-policy', flag: '--policy', remove: 'delete-bucket-policy' }),
  load: async (bucket) => {
    const found = await request('GET', { bucket: bucket.name, query: { policy: '' } }).then((answer) => answer.json(), absent);
    return found && { ...found, Statement: [found.Statement].flat() };
  },
  save: (bucket, content) => request('PUT', { bucket: bucket.name, query: { policy: '' }, body: JSON.stringify(content) }),
  blank: () => ({ Version: '2012-10-17' }),
  each: { list: 'Statement', noun: 'statement', fresh: (bucket) => ({ Effect: 'Allow', Action: ['s3:GetObject'], Resource: [`arn:aws:s3:::${bucket.name}/*`] }) },
  fields: () => [
    { label: 'Effect', path: 'Effect', options: ['Allow', 'Deny'] },
    { label: 'Who', path: 'Principal', kind: 'principal', placeholder: 'access key ids, or * for everybody' },
    { label: 'Actions', path: 'Action', kind: 'list' }, { label: 'Resources', path: 'Resource', kind: 'list' }],
};

const publicAccess = {
  title: 'Public access', about: 'Keeps the bucket from becoming public by mistake.',
  ...ofS3({ resource: 'publicAccessBlock', root: 'PublicAccessBlockConfiguration', put: 'put-public-access-block', flag: '--public-access-block-configuration', remove: 'delete-public-access-block' }),
  fields: () => Object.entries({
    BlockPublicAcls: 'Refuse public access control lists', IgnorePublicAcls: 'Ignore those that are there',
    BlockPublicPolicy: 'Refuse public policies', RestrictPublicBuckets: 'Let a public policy open it to nobody',
  }).map(([path, label]) => ({ label, path, kind: 'truth' })),
};

const cors = {
  title: 'CORS', about: 'Lets pages of other origins read what their requests get. It opens nothing by itself.',
  ...ofS3({ resource: 'cors', root: 'CORSConfiguration', put: 'put-bucket-cors', flag: '--cors-configuration', remove: 'delete-bucket-cors' }),
  each: { list: 'CORSRules', noun: 'rule', fresh: () => ({ AllowedMethods: ['GET'] }) },
  fields: () => [
    { label: 'Origins', path: 'AllowedOrigins', kind: 'list', placeholder: 'https://example.org' }, { label: 'Methods', path: 'AllowedMethods', kind: 'list' },
    { label: 'Headers that may be sent', path: 'AllowedHeaders', kind: 'list' }, { label: 'Headers that may be read', path: 'ExposeHeaders', kind: 'list' },
    { label: 'Seconds to remember it', path: 'MaxAgeSeconds', kind: 'number' }],
};

const lifecycle = {
  title: 'Lifecycle', about: 'Rules delete what has expired, or move it to another storage class.',
  ...ofS3({ resource: 'lifecycle', root: 'LifecycleConfiguration', put: 'put-bucket-lifecycle-configuration', flag: '--lifecycle-configuration', remove: 'delete-bucket-lifecycle' }),
  warning: 'Rules also hold for the objects that are there already: what has expired by them is deleted.',
  each: { list: 'Rules', noun: 'rule', fresh: () => ({ Status: 'Enabled', Filter: {} }) },
  fields: (rule) => [
    { label: 'Name', path: 'ID' }, { label: 'Status', path: 'Status', options: ['Enabled', 'Disabled'] },
    { label: 'Keys that begin with', path: !rule.Filter ? 'Prefix' : rule.Filter.And ? 'Filter.And.Prefix' : 'Filter.Prefix', kind: 'verbatim' },
    { label: 'Expire after days', path: 'Expiration.Days', kind: 'number' },
    { label: 'Delete old versions after days', path: 'NoncurrentVersionExpiration.NoncurrentDays', kind: 'number' },
    { label: 'Abort uploads after days', path: 'AbortIncompleteMultipartUpload.DaysAfterInitiation', kind: 'number' },
    { label: 'Move to class', path: 'Transitions.0.StorageClass', options: orNone(CLASSES.slice(2)) },
    { label: 'Move after days', path: 'Transitions.0.Days', kind: 'number' }],
};

const DEFAULT = 'Rules.0.ApplyServerSideEncryptionByDefault';
const encryption = {
  title: 'Encryption', about: 'How new objects are encrypted if their writers do not say. Those that are there stay as they are.',
  ...ofS3({ resource: 'encryption', root: 'ServerSideEncryptionConfiguration', put: 'put-bucket-encryption', flag: '--server-side-encryption-configuration', remove: 'delete-bucket-encryption' }),
  isEmpty: ({ Rules: rules }) => !rules?.[0]?.ApplyServerSideEncryptionByDefault?.SSEAlgorithm
    && !rules?.[0]?.BlockedEncryptionTypes?.EncryptionType?.includes('SSE-C'),
  fields: () => [
    { label: 'Method', path: `${DEFAULT}.SSEAlgorithm`, options: orNone([{ value: 'AES256', label: 'AES256: the cluster’s key' }, { value: 'aws:kms', label: 'aws:kms: a key by name' }]) },
    { label: 'Name of the key', path: `${DEFAULT}.KMSMasterKeyID`, placeholder: 'for aws:kms' },
    { label: 'Customer keys (SSE-C)', path: 'Rules.0.BlockedEncryptionTypes.EncryptionType.0', options: orNone([{ value: 'NONE', label: 'allowed' }, { value: 'SSE-C', label: 'blocked' }], 'not set: allowed') }],
};

const tags = {
  title: 'Tags', about: 'Names and values for your own order.',
  ...ofS3({ resource: 'tagging', root: 'Tagging', put: 'put-bucket-tagging', flag: '--tagging', remove: 'delete-bucket-tagging' }),
  each: { list: 'TagSet', noun: 'tag', fresh: () => ({ Key: '', Value: '' }) },
  fields: () => [{ label: 'Key', path: 'Key' }, { label: 'Value', path: 'Value', kind: 'verbatim' }],
};

export const SETTINGS = { level, quota, versions, lock, policy, public: publicAccess, cors, lifecycle, encryption, tags };
