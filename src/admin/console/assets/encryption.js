// The cluster's encryption keys: creating and rotating them, rewrapping data keys, and retiring old generations.

import { admin } from './api.js';
import { sh } from './commands.js';
import { ask } from './dialog.js';
import { fill, h } from './dom.js';
import { count, counted, moment } from './format.js';
import { actions, badge, button, card, empty, heading, note, table, toast, toastError } from './widgets.js';

/**
 * @typedef {{ name: string, generation: number, created_unix_ms: number, is_newest: boolean }} Generation
 * @typedef {{ source: string, name: string, generation: number, bucket: string, objects: number, versions: number,
 *   uploads: number, values: number }} Use
 * @typedef {{ in_use: Use[], gaps: string[] }} Usage
 */

/** The time limit for counting the records that depend on each generation, in seconds. */
const COUNT_SECONDS = 5;
/** The maximum number of passes over one bucket. Each pass verifies the previous one. */
const PASSES_MAX = 5;
const FAILURES_SHOWN = 5;

/** @param {unknown} change */
const apply = (change) => admin('POST', 'encryption', change);
/** @param {Use[]} uses */
const records = (uses) => uses.reduce((sum, it) => sum + it.objects + it.versions + it.uploads + it.values, 0);

const create = () => ask({
  title: 'Create encryption key', text: 'Clients select a named key with SSE-KMS (aws:kms).', action: 'Create',
  fields: [{ label: 'Name', name: 'name', required: true }],
  line: (/** @type {{ name: string }} */ { name }) => sh`quorate encryption create ${name || 'NAME'}`,
  run: (/** @type {{ name: string }} */ { name }) => apply({ create: { name } }),
});

/** @param {Generation} key */
const rotate = ({ name }) => ask({
  title: `Rotate ${name}`, text: 'New data is encrypted under a new generation of the key. Existing data keeps its generation until you rewrap it.', action: 'Rotate',
  line: () => sh`quorate encryption rotate ${name}`, run: () => apply({ rotate: { name } }),
});

/** @param {Generation} key */
const retire = ({ name, generation }) => ask({
  title: `Retire generation ${generation} of ${name}`, action: 'Retire', isDangerous: true,
  text: 'The generation is permanently deleted. The cluster first counts the records that depend on it, and refuses if there are any. Backups of data directories that use this generation cannot be read with the remaining keys.',
  line: () => sh`quorate encryption retire ${name} ${generation}`, run: () => admin('POST', 'encryption/retire', { name, generation }),
});

/** @param {boolean} isOn */
const switchMode = (isOn) => ask({
  title: isOn ? 'Stop encrypting all new data' : 'Encrypt all new data', action: isOn ? 'Turn off' : 'Turn on', isDangerous: isOn,
  text: isOn ? 'New data is stored unencrypted, unless the request or the bucket requires encryption. Existing data stays encrypted.' : 'All new objects and values are encrypted. Existing data is not changed.',
  line: () => `quorate encryption ${isOn ? 'off' : 'on'}`, run: () => apply({ encrypt_all: !isOn }),
});

/**
 * Makes one pass over a bucket, and returns the number of rewrapped records and the failures.
 * @type {(bucket: string, signal: AbortSignal, onPage: (rewrapped: number) => void) => Promise<{ rewrapped: number, left: string[] }>}
 */
async function rewrapPass(bucket, signal, onPage) {
  const pass = { rewrapped: 0, left: /** @type {string[]} */ ([]) };
  let after = null;
  do {
    /** @type {{ rewrapped: number, left: string[], next: unknown }} */
    const page = await admin('POST', 'encryption/rewrap', { bucket, after }, signal);
    pass.rewrapped += page.rewrapped;
    pass.left = [...pass.left, ...page.left.map((it) => `${bucket}/${it}`)].slice(0, FAILURES_SHOWN);
    onPage(page.rewrapped);
    after = page.next;
  } while (after);
  return pass;
}

async function rewrap() {
  /** @type {string[]} */
  const names = (await admin('GET', 'buckets')).map((/** @type {{ name: string }} */ it) => it.name);
  /** @type {(form: { bucket: string }, progress: HTMLElement, signal: AbortSignal) => Promise<void>} */
  const run = async ({ bucket: chosen }, progress, signal) => {
    let total = 0;
    const failures = [];
    for (const bucket of chosen ? [chosen] : names) {
      /** @param {number} rewrapped */
      const onPage = (rewrapped) => {
        total += rewrapped;
        fill(progress, h('p', { role: 'status' }, `Checking ${bucket}. ${count(total)} rewrapped so far. Choose Cancel to stop.`));
      };
      let pass = await rewrapPass(bucket, signal, onPage);
      for (let passes = 1; pass.rewrapped && passes < PASSES_MAX; passes += 1) pass = await rewrapPass(bucket, signal, onPage);
      failures.push(...pass.left, ...(pass.rewrapped ? [`${bucket}: clients kept changing records`] : []));
    }
    if (failures.length) throw new Error(`the rewrap is incomplete: ${failures.slice(0, FAILURES_SHOWN).join('; ')}`);
    toast(`${counted(total, 'record')} rewrapped`);
  };
  return ask({
    title: 'Rewrap data keys', action: 'Rewrap', run,
    text: 'Rewrapping moves existing data to the current generation of its key, without rewriting object data. Keep this dialog open until it has finished.',
    fields: [{ label: 'Bucket', name: 'bucket', options: [{ value: '', label: 'All buckets' }, ...names] }],
    line: (/** @type {{ bucket: string }} */ { bucket }) => sh`quorate encryption rewrap ${[bucket && ['--bucket', bucket]]}`,
  });
}

/** @param {Usage} usage */
function usageCard({ in_use: uses, gaps }) {
  /** @type {(title: string, name: 'objects' | 'versions' | 'uploads' | 'values') => object} */
  const number = (title, name) => ({ title, kind: 'number', cell: (/** @type {Use} */ it) => count(it[name]) });
  return card('Usage by bucket', { line: 'quorate encryption list --full' },
    gaps.length > 0 && h('p.notice.warn', null, `The count is incomplete: ${gaps.join('; ')}.`),
    !uses.length ? note('The count found no encrypted records.') : table('Usage by bucket', [
      { title: 'Bucket', kind: 'name', cell: (/** @type {Use} */ it) => it.bucket },
      { title: 'Key', cell: (/** @type {Use} */ it) => [`${it.name}, generation ${it.generation} `, it.source === 'vault' && badge('Vault')] },
      number('Objects', 'objects'), number('Noncurrent versions', 'versions'), number('Open uploads', 'uploads'), number('Values', 'values'),
    ], uses));
}

/** @param {any} page */
export async function show(page) {
  /** @type {{ encrypts_all: boolean, keys: Generation[] }} */
  const { encrypts_all: isOn, keys } = await admin('GET', 'encryption');
  /** @type {(label: string, act: () => Promise<unknown>, kind?: string) => HTMLElement} */
  const does = (label, act, kind) => button(label, () => act().then((done) => done && page.reload(), toastError), { class: kind });
  /** @param {Usage} [usage] */
  const draw = (usage) => {
    /** @param {Generation} key */
    const dependents = (key) => {
      if (!usage) return '…';
      const uses = usage.in_use.filter((it) => it.source === 'cluster' && it.name === key.name && it.generation === key.generation);
      return `${usage.gaps.length ? '≥ ' : ''}${count(records(uses))}`;
    };
    /** @type {{ title?: string, kind?: string, cell: (key: Generation) => unknown }[]} */
    const columns = [
      { title: 'Key', kind: 'name prose', cell: (it) => it.name },
      { title: 'Generation', cell: (it) => [`${it.generation} `, it.is_newest && badge('current', 'info')] },
      { title: 'Created', cell: (it) => moment(it.created_unix_ms) },
      { title: 'Records', kind: 'number', cell: dependents },
      { kind: 'offers', cell: (it) => actions(it.is_newest ? does('Rotate', () => rotate(it), 'quiet') : does('Retire', () => retire(it), 'quiet')) },
    ];
    fill(keysPlace, keys.length ? table('Encryption keys', columns, keys) : empty('No encryption keys', note('The default key is created when the first object needs it.')));
    fill(usagePlace, usage && usageCard(usage));
  };
  const [keysPlace, usagePlace] = [h('div'), h('div')];
  fill(page.root, heading('Encryption keys', does('Rewrap', rewrap), does('Create key', create, 'primary')),
    card(['Encrypt all new data ', badge(isOn ? 'on' : 'off', isOn && 'good')], { controls: does(isOn ? 'Turn off' : 'Turn on', () => switchMode(isOn)) },
      note(isOn ? 'All new objects and values are encrypted.' : 'New data is encrypted only if the request or the settings of its bucket require it.')),
    card('Keys', { line: 'quorate encryption list' }, keysPlace), usagePlace);
  draw();
  admin('GET', `encryption/usage?seconds=${COUNT_SECONDS}`, undefined, page.signal).then(draw, (error) => draw({ in_use: [], gaps: [error.message] }));
}
