// An access key for one application and one bucket, and the client settings for any new key.
//
// The key belongs to a new user in the bucket owner's account, whose inline policy names only that bucket. If a step
// fails, the user is deleted again, which also deletes its policy and its key. A new bucket is created last, so the
// rollback never has to delete a bucket.

import { Failure, absent, admin, session } from './api.js';
import { endpoint, sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { fill, h } from './dom.js';
import { field, note, pasteable } from './widgets.js';

/**
 * @typedef {import('./identity.js').AccountInfo & { owner_id: string, access_key_id: string }} Owner
 * @typedef {{ name: string, bucket: string, created: string, owner?: string, access: 'read' | 'write', listsBuckets: boolean }} Form
 * @typedef {{ user: string, bucket: string, isNew: boolean, access: Form['access'], listsBuckets: boolean, account: Owner }} Plan
 * @typedef {{ id: string, secret: string, url: string, region: string, bucket?: string }} Connection
 */

/** No bucket can have this name. */
const NEW_BUCKET = '(new)';

const ACCESS = [{ value: 'read', label: 'Read-only' }, { value: 'write', label: 'Read and write' }];
const READ_ACTIONS = ['GetBucketLocation', 'GetBucketVersioning', 'GetBucketObjectLockConfiguration', 'ListBucket', 'ListBucketVersions',
  'GetObject', 'GetObjectAttributes', 'GetObjectTagging', 'GetObjectVersion', 'GetObjectVersionAttributes', 'GetObjectVersionTagging'];
/** DeleteObjectVersion is omitted, so that versioning protects the data from a faulty application. */
const WRITE_ACTIONS = ['PutObject', 'DeleteObject', 'PutObjectTagging', 'DeleteObjectTagging', 'AbortMultipartUpload',
  'ListBucketMultipartUploads', 'ListMultipartUploadParts'];

/**
 * Returns the environment variables. Rust's object_store, and the tools that use it, reject plain HTTP by default.
 * @type {(connection: Connection) => string[][]}
 */
const variables = ({ id, secret, url, region, bucket }) => Object.entries({
  AWS_ENDPOINT_URL: url, AWS_REGION: region, AWS_DEFAULT_REGION: region, AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret,
  ...(url.startsWith('http:') && { AWS_ALLOW_HTTP: 'true' }), ...(bucket && { S3_BUCKET: bucket }),
});

/** @type {Record<string, (connection: Connection) => (string | false | undefined)[]>} */
const CLIENTS = {
  'Shell (AWS CLI and SDKs)': (connection) => variables(connection).map(([name, value]) => `export ${name}=${sh`${value}`}`),
  '.env file': (connection) => variables(connection).map((pair) => pair.join('=')),
  'Docker Compose': (connection) => ['environment:', ...variables(connection).map(([name, value]) => `  ${name}: ${JSON.stringify(value)}`)],
  mc: ({ id, secret, url, bucket }) => [sh`mc alias set quorate ${url} ${id} ${secret}`, bucket && sh`mc ls ${`quorate/${bucket}`}`],
  // Without no_check_bucket, rclone tries to create the bucket before an upload.
  rclone: ({ id, secret, url, region, bucket }) => ['[quorate]', 'type = s3', 'provider = Other', `endpoint = ${url}`, `region = ${region}`,
    `access_key_id = ${id}`, `secret_access_key = ${secret}`, bucket && 'no_check_bucket = true'],
  boto3: ({ id, secret, url, region, bucket }) => ['s3 = boto3.client(', '    "s3",',
    ...Object.entries({ endpoint_url: url, region_name: region, aws_access_key_id: id, aws_secret_access_key: secret })
      .map(([name, value]) => `    ${name}=${JSON.stringify(value)},`), ')', bucket && `bucket = ${JSON.stringify(bucket)}`],
  'AWS SDK for JavaScript': ({ id, secret, url, region, bucket }) => ['const s3 = new S3Client({',
    ...Object.entries({ endpoint: url, region, forcePathStyle: true }).map(([name, value]) => `  ${name}: ${JSON.stringify(value)},`),
    `  credentials: { accessKeyId: ${JSON.stringify(id)}, secretAccessKey: ${JSON.stringify(secret)} },`, '});', bucket && `const bucket = ${JSON.stringify(bucket)};`],
};

/**
 * Shows a new secret access key with the settings for common clients.
 * @param {{ name: string, access_key_id: string, secret_access_key: string, bucket?: string, about?: string }} key
 */
export function showSecret({ name, access_key_id: id, secret_access_key: secret, bucket, about }) {
  const lines = h('div');
  let [client, url] = [Object.keys(CLIENTS)[0], endpoint()];
  const draw = () => fill(lines, pasteable(CLIENTS[client]({ id, secret, url, region: session.region, bucket }).filter(Boolean).join('\n')));
  /** @type {(change: (input: HTMLInputElement) => unknown) => (event: { target: HTMLInputElement }) => void} */
  const redrawing = (change) => ({ target }) => {
    change(target);
    draw();
  };
  draw();
  tell(`Secret access key for ${name}`, h('p.notice.warn', null, 'This is the only time that the secret access key is shown. Copy it now.'),
    about && h('p', null, about), h('h3', null, 'Access key ID'), pasteable(id), h('h3', null, 'Secret access key'), pasteable(secret),
    h('div.columns', null,
      field({ label: 'Client configuration', options: Object.keys(CLIENTS), onchange: redrawing(({ value }) => { client = value; }) }),
      field({ label: 'S3 endpoint', type: 'url', value: url, oninput: redrawing(({ value }) => { url = value.trim(); }) })),
    lines, note('Enter the endpoint at which the application reaches the S3 API. If the application offers path-style addressing, turn it on.'));
}

/** @param {Pick<Plan, 'bucket' | 'access' | 'listsBuckets'>} plan */
const policyOf = ({ bucket, access, listsBuckets }) => ({
  Version: '2012-10-17',
  Statement: [{
    Effect: 'Allow', Action: [...READ_ACTIONS, ...(access === 'write' ? WRITE_ACTIONS : [])].map((it) => `s3:${it}`),
    Resource: [`arn:aws:s3:::${bucket}`, `arn:aws:s3:::${bucket}/*`],
  }, ...(listsBuckets ? [{ Effect: 'Allow', Action: 's3:ListAllMyBuckets', Resource: 'arn:aws:s3:::*' }] : [])],
});

/** @param {Pick<Plan, 'bucket' | 'access'>} plan */
const policyName = ({ bucket, access }) => `${bucket}-${access === 'write' ? 'read-write' : 'read-only'}`;

/** @param {Owner | undefined} account */
const accountFlag = (account) => [account && !account.is_default && ['--account', account.number]];

/** @param {Omit<Plan, 'account'> & { account?: Owner }} plan */
function commands(plan) {
  const [user, bucket, flag] = [plan.user || 'NAME', plan.bucket || 'BUCKET', accountFlag(plan.account)];
  const policy = JSON.stringify(policyOf({ ...plan, bucket }));
  return [plan.isNew && sh`quorate bucket create ${bucket} --owner ${plan.account?.access_key_id ?? 'KEYID'}`,
    sh`quorate user create ${user} ${flag}`, sh`quorate user key create ${user} ${flag}`,
    plan.access && `${sh`quorate user put-policy ${user} ${policyName({ ...plan, bucket })} ${flag}`} <(${sh`printf %s ${policy}`})`].filter(Boolean).join('\n');
}

/**
 * Returns whether a request may have taken effect although it failed.
 * @param {any} error
 */
const isUncertain = ({ status }) => status === 0 || status >= 500;

/** @param {Plan} plan */
const userPath = ({ account, user }) => `accounts/${account.number}/users/${encodeURIComponent(user)}`;

/** @param {Plan} plan */
async function checkNames(plan) {
  const { user, bucket, isNew, account } = plan;
  if (await admin('GET', userPath(plan)).catch(absent)) {
    throw new Failure(409, 'Exists', `the user ${user} already exists in the account ${account.name}, and was not changed`,
      'enter another name, or create a key for that user under Identities');
  }
  if (isNew && (await admin('GET', 'buckets')).some((/** @type {{ name: string }} */ it) => it.name === bucket)) {
    throw new Failure(409, 'Exists', `a bucket named '${bucket}' already exists`, 'select it in the list of buckets, or enter another name');
  }
}

/**
 * Deletes the user that a failed attempt created, and returns the error to show.
 * @type {(plan: Plan, error: any, remark: string) => Promise<Error>}
 */
async function rollBack(plan, error, remark) {
  const isDeleted = await admin('DELETE', `${userPath(plan)}?force=true`).catch(absent).then(() => true, () => false);
  const cause = error.message.replace(/\.$/, '');
  return isDeleted ? new Failure(error.status, error.code, `${cause}. No user or key was created${remark}`, error.next)
    : new Failure(error.status, error.code, `${cause}. The incomplete user ${plan.user} could not be deleted${remark}. Delete the user before you try again`,
      sh`quorate user delete ${plan.user} --force ${accountFlag(plan.account)}`);
}

/** @param {Plan} plan */
async function create(plan) {
  const { user, bucket, isNew, access, account } = plan;
  await checkNames(plan);
  await admin('POST', `accounts/${account.number}/users`, { name: user }).catch((error) => {
    // Another operator may have created this user meanwhile, so it is not deleted.
    throw isUncertain(error) ? new Failure(error.status, error.code, error.message, `if the user ${user} now exists under Identities, it has no rights, and you can delete it`) : error;
  });
  let key;
  let isBucketRequested = false;
  try {
    await admin('PATCH', userPath(plan), { policies: { put_inline: [{ name: policyName(plan), document: JSON.stringify(policyOf(plan), null, 2) }] } });
    key = await admin('POST', `accounts/${account.number}/access-keys`, { user, settings: { name: user } });
    isBucketRequested = isNew;
    if (isNew) await admin('POST', 'buckets', { name: bucket, owner: account.access_key_id });
  } catch (error) {
    throw await rollBack(plan, error, isBucketRequested && isUncertain(error) ? `, but the empty bucket ${bucket} may exist` : '');
  }
  const about = `This key can ${access === 'write' ? 'read, write and delete' : 'list and read'} the objects of the bucket ${bucket}. It belongs to the new user ${user}, whose policy you can edit under Identities.`;
  showSecret({ ...key, name: user, bucket, about });
}

/** Opens the dialog, and resolves to a true value once the key exists. */
export async function createApplicationKey() {
  /** @type {[Owner[], { name: string, owner_id: string }[]]} */
  const [accounts, buckets] = await Promise.all([admin('GET', 'accounts'), admin('GET', 'buckets')]);
  if (!accounts.length) throw new Error('a key and its bucket belong to an account: create an account on the page “Access keys” first');
  const root = accounts.find((it) => it.is_default);
  const owners = new Map(accounts.map((it) => [it.owner_id, it]));
  const existing = buckets.map(({ name, owner_id: id }) => (owners.has(id) ? name : { value: name, label: `${name} (needs an owner)`, disabled: true }));
  /** @param {Form} form */
  const planOf = ({ name, bucket, created, owner, access, listsBuckets }) => {
    const isNew = bucket === NEW_BUCKET;
    const account = isNew ? root ?? accounts.find((it) => it.number === owner) : owners.get(buckets.find((it) => it.name === bucket)?.owner_id ?? '');
    return { user: name.trim(), bucket: isNew ? created.trim() : bucket, isNew, access, listsBuckets, account };
  };
  return ask({
    title: 'Create access key', text: 'The key gives one application access to one bucket.', action: 'Create',
    fields: [{ label: 'Application name', name: 'name', required: true, maxlength: 64, help: 'The key belongs to a new user of this name, such as wiki or backup-job.' },
      { label: 'Bucket', name: 'bucket', prompt: 'Choose a bucket', value: !buckets.length && NEW_BUCKET, options: [{ value: NEW_BUCKET, label: 'Create a new bucket' }, ...existing] },
      { label: 'Name of the new bucket', name: 'created', maxlength: 63, 'data-for': 'new-bucket', help: 'Use 3 to 63 lowercase letters, numbers, periods and hyphens.' },
      !root && { label: 'Owner of the new bucket', name: 'owner', 'data-for': 'new-bucket',
        options: [{ value: '', label: 'Choose an account' }, ...accounts.map((it) => ({ value: it.number, label: `${it.name} (${it.number})` }))] },
      { label: 'Access', name: 'access', prompt: 'Choose the access', options: ACCESS },
      { label: 'Also let it list the names of all buckets in the account', name: 'listsBuckets', type: 'checkbox',
        help: 'Some applications need this to test their connection or to offer a choice of buckets.' }],
    line: (/** @type {Form} */ form) => commands(planOf(form)),
    run: (/** @type {Form} */ form) => {
      const { account, ...plan } = planOf(form);
      // The name becomes part of a policy, which would read some other characters as wildcards or variables.
      if (plan.isNew && !/^[a-z0-9][a-z0-9.-]{2,}$/.test(plan.bucket)) throw new Error('enter a bucket name of 3 to 63 lowercase letters, numbers, periods and hyphens');
      if (!account) throw new Error('choose the account that owns the new bucket');
      return create({ ...plan, account });
    },
  });
}
