// Imports of buckets from other S3 endpoints.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h, update } from './dom.js';
import { bytes, counted, moment, parseBytes } from './format.js';
import { TONES, remaining } from './migration.js';
import { to } from './routes.js';
import { actions, badge, button, card, empty, facts, heading, note, sentence, table, toast } from './widgets.js';

/**
 * @typedef {Record<string, string>} Problem
 * @typedef {{ objects: number, bytes: number, failed: number, newer_in_origin: number, problems: Problem[] }} Pass
 * @typedef {{ bucket: string, target: string, state: string, options: { bandwidth: ?number }, started_unix_ms: number,
 *   ended_unix_ms: ?number, total_bytes: ?number, done_bytes: number, remaining_seconds: ?number, current_pass: Pass, last_pass: ?Pass, error: ?string,
 *   warnings: string[] }} Import
 * @typedef {{ objects: number, bytes: number, keys: string[], complete: boolean, error: ?string }} Loss
 * @typedef {{ bucket: string, from: string, owner: string, bandwidth: string, manual: boolean }} Choices
 */

/** @type {(bucket: string, action?: string) => string} */
const path = (bucket, action = '') => `buckets/${encodeURIComponent(bucket)}/import${action}`;

/** @type {(objects: number, size: number) => string} */
const amount = (objects, size) => `${bytes(size)} in ${counted(objects, 'object')}`;

const start = () => ask({
  title: 'Import a bucket',
  text: 'The bucket serves all objects of the origin at once. Switch the clients to this cluster afterwards, and stop writing to the origin.',
  fields: [
    { name: 'bucket', label: 'Bucket', required: true, help: 'The bucket is created if it does not exist.' },
    { name: 'from', label: 'Origin', required: true, help: 'The name of an S3 target.' },
    { name: 'owner', label: 'Owner', help: 'An access key ID. By default, the account with the key of the target, or the only account.' },
    { name: 'bandwidth', label: 'Bandwidth per second', help: 'A limit on the background copy, such as 50MiB.' },
    { name: 'manual', type: 'checkbox', label: 'Wait for me to finish the import' },
  ],
  action: 'Import',
  line: (/** @type {Choices} */ { bucket, from, owner, bandwidth, manual }) => [
    sh`quorate bucket import ${bucket || 'NAME'} --from ${from || 'TARGET'}`,
    owner && sh`--owner ${owner}`, bandwidth && sh`--bandwidth ${bandwidth}`, manual && '--manual-finish',
  ].filter(Boolean).join(' '),
  run: (/** @type {Choices} */ it) => admin('POST', path(it.bucket), {
    from: it.from, owner: it.owner || null, bandwidth: it.bandwidth ? parseBytes(it.bandwidth) : null, manual_finish: it.manual,
  }),
});

/** @param {Import} it */
const finish = ({ bucket }) => ask({
  title: `Finish the import of ${bucket}`, action: 'Finish',
  text: 'The bucket is compared with its origin. The import ends only if nothing is missing.',
  line: () => sh`quorate bucket import finish ${bucket}`, run: () => admin('POST', path(bucket, '/finish'), {}),
});

/** @param {Loss} loss */
const describeLoss = (loss) => h('div', null,
  h('p', null, `The bucket would lose ${loss.complete ? '' : 'at least '}${amount(loss.objects, loss.bytes)}, which stay only in the origin.`),
  h('ul', null, loss.keys.map((key) => h('li', null, h('code', null, key)))),
  !loss.complete && note(sentence(`the origin was not examined completely: ${loss.error ?? 'it has too many objects'}`)),
  note('A later import would also restore the objects that clients have deleted.'));

/** @param {Import} it */
async function cancel({ bucket }) {
  const title = `Cancel the import of ${bucket}`;
  const first = await ask({
    title, action: 'Cancel import', text: 'The import ends if every object has been copied. Otherwise you see what would be lost.',
    line: () => sh`quorate bucket import cancel ${bucket}`, run: () => admin('POST', path(bucket, '/cancel'), {}),
  });
  if (!first || first.result.cancelled) return;
  await ask({
    title, action: 'Cancel anyway', isDangerous: true, text: describeLoss(first.result.loss),
    line: () => sh`quorate bucket import cancel ${bucket} --force`, run: () => admin('POST', path(bucket, '/cancel'), { force: true }),
  });
}

/** @param {Pass} pass */
const describePass = (pass) => `${amount(pass.objects, pass.bytes)} examined, ${pass.failed} failed, ${pass.newer_in_origin} newer in the origin`;

/** @type {(it: Import, changed: () => unknown) => HTMLElement} */
function importCard(it, changed) {
  const isRunning = it.ended_unix_ms === null;
  const problems = isRunning ? (it.last_pass ?? it.current_pass).problems : [];
  /** @type {{ title: string, kind?: string, cell: (problem: Problem) => unknown }[]} */
  const columns = [{ title: 'Key', kind: 'name', cell: ({ key }) => key }, { title: 'Problem', kind: 'prose', cell: ({ reason }) => reason }];
  /** @type {(label: string, act: (it: Import) => Promise<unknown>) => HTMLElement} */
  const offer = (label, act) => button(label, () => act(it).then(changed));
  return card(h('a', { href: to('objects', { bucket: it.bucket }) }, it.bucket), { line: sh`quorate bucket import status ${it.bucket}` },
    isRunning && it.error && h('p.notice.bad', null, sentence(it.error)),
    it.warnings.map((warning) => note(sentence(warning))),
    facts({
      State: badge(it.state, TONES[it.state]),
      Origin: it.target,
      Started: moment(it.started_unix_ms),
      Ended: it.ended_unix_ms && moment(it.ended_unix_ms),
      Remaining: isRunning && it.total_bytes && remaining(it.total_bytes - it.done_bytes, it.remaining_seconds),
      Total: it.total_bytes && bytes(it.total_bytes),
      'Bandwidth limit': isRunning && it.options.bandwidth && `${bytes(it.options.bandwidth)}/s`,
      'This pass': isRunning && describePass(it.current_pass),
      'Last pass': it.last_pass && describePass(it.last_pass),
    }),
    problems.length > 0 && table(`Problems of ${it.bucket}`, columns, problems),
    isRunning && actions(offer('Finish', finish), offer('Cancel import', cancel)));
}

/** @param {any} page */
export async function show(page) {
  const content = h('div.stack');
  const begin = async () => {
    const warnings = (await start())?.result.warnings ?? [];
    if (warnings.length) toast(warnings.map(sentence).join(' '), 'warn');
    refresh();
  };
  fill(page.root, heading('Imports', button('Import a bucket', begin, { class: 'primary' })), content);
  /** @type {() => unknown} */
  const refresh = await page.every(2000, async () => {
    /** @type {Import[]} */
    const all = await admin('GET', 'imports');
    update(content, all.length > 0 ? all.map((it) => importCard(it, () => refresh()))
      : empty('No imports', note('An import moves a bucket in from another S3 endpoint while clients use it.')));
  });
}
