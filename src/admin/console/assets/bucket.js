// What the pages of one bucket share.

import { own } from './api.js';
import { h } from './dom.js';
import { bytes, count, counted } from './format.js';
import { backTo, current, to } from './routes.js';
import { actions, badge } from './widgets.js';

export const LEVELS = [
  { value: 'strong', label: 'strong: linearizable objects; supports versioning, Object Lock and lifecycle rules' },
  { value: 'strict', label: 'strict: reads return all acknowledged writes' },
  { value: 'all', label: 'all: writes wait for every replica' },
  { value: 'quorum', label: 'quorum: a majority of nodes (sloppy quorum)' },
  { value: 'eventual', label: 'eventual: any one node (sloppy quorum)' },
];

export const CLASSES = ['STANDARD', 'REDUCED_REDUNDANCY', 'STANDARD_IA', 'INTELLIGENT_TIERING', 'ONEZONE_IA', 'GLACIER_IR', 'GLACIER', 'DEEP_ARCHIVE'];

export const loadBucket = (name = '') => own('GET', `buckets/${encodeURIComponent(name)}`);
export const may = (bucket, right) => bucket.rights.includes(right);
export const mayUseValues = (bucket, right) => bucket.value_rights.includes(right);
export const hasOnlyValueRights = (bucket) => !bucket.rights.length && bucket.value_rights.length > 0;
export const entryCount = ({ objects }) => `${count(objects)} key-value ${objects === 1 ? 'entry' : 'entries'}`;

/** Describes the session's permissions. Those on key-value entries are named only if they add to the others. */
export function permissions(bucket, ofObjects = bucket.rights.join(', ')) {
  const hasMore = bucket.value_rights.some((right) => !may(bucket, right));
  return [ofObjects, hasMore && `key-value: ${bucket.value_rights.join(', ')}`].filter(Boolean).join('; ');
}

export function traits(bucket) {
  return h('span.badges', null, bucket.versioning && badge(bucket.versioning === 'Enabled' ? 'versioning enabled' : 'versioning suspended'),
    bucket.is_locked && badge('Object Lock'), bucket.is_public && badge(bucket.access === 'public' ? 'public' : 'object ACLs on', 'warn'));
}

/** Links to the bucket and to each folder of `prefix`. */
export function crumbs(bucket, prefix, more = {}, page = 'objects') {
  const folders = prefix.split('/').slice(0, -1);
  const link = (name, at) => h('a', { href: to(page, { bucket, prefix: `${folders.slice(0, at + 1).join('/')}/`, ...more }) }, name || '(no name)');
  return h('nav.crumbs', { 'aria-label': 'Folders' }, h('a', { href: to('buckets') }, 'Buckets'),
    h('a', { href: to(page, { bucket, ...more }) }, bucket), folders.map(link));
}

/** Links to the bucket and to each folder on the way to `key`. They lead back to the listing on `page` as it was left. */
export function crumbsTo(page, bucket, key) {
  const folders = key.split('/').slice(0, -1);
  const link = (name, depth) => h('a', { href: backTo(to(page, { bucket, prefix: folders.slice(0, depth).map((it) => `${it}/`).join('') })) }, name || '(no name)');
  return h('nav.crumbs', { 'aria-label': 'Folders' }, h('a', { href: to('buckets') }, 'Buckets'), [bucket, ...folders].map(link));
}

/** One line about the bucket. */
export function summary(bucket) {
  const { level, n, objects, values, open_uploads: open } = bucket;
  const parts = [level, counted(n, 'replica'), objects && `${counted(objects.objects, 'object')}, ${bytes(objects.bytes)}`,
    values?.objects && `${entryCount(values)}, ${bytes(values.bytes)}`,
    open?.uploads && `${counted(open.uploads, 'incomplete upload')}, ${bytes(open.bytes)}`];
  return h('p.note.badges.summary', null, parts.filter(Boolean).join(' · '), traits(bucket));
}

/** The bucket's name, what it holds, and the way to its other page. */
export function bucketHeading(bucket, shown, ...controls) {
  const tab = (page, label, prefix) => h('a', { href: to(page, { bucket: bucket.name, prefix }), 'aria-current': page === shown && 'page' }, label);
  const isRestorable = shown === 'restore' || (bucket.versioning && may(bucket, 'write'));
  return [
    h('div.heading', null, h('div', null, h('h1', { tabindex: -1 }, bucket.name), summary(bucket)), actions(controls)),
    h('nav.tabs', { 'aria-label': 'Bucket' }, tab('objects', 'Objects'), tab('values', 'Key-value'),
      isRestorable && tab('restore', 'Restore', shown === 'objects' && current().parameters.prefix), tab('settings', 'Settings')),
  ];
}
