// All uploads of this tab: their queue, and the tray that shows them on every page.

import { session } from './api.js';
import { s3Url, sh } from './commands.js';
import { h, update } from './dom.js';
import { bytes, count, counted } from './format.js';
import { BODIES_MAX, Upload } from './upload.js';
import { actions, badge, bar, button, command } from './widgets.js';

const DRAW_MS = 250;
const TELL_MS = 2000;
const SHOWN_MAX = 20;
/** The order in the tray: what needs a person comes first. */
const STATES = ['failed', 'exists', 'sending', 'queued', 'done'];

/** Tells `stored` when objects have arrived: at the end, and now and then before. */
export const uploadEvents = new EventTarget();
const element = h('aside.tray', { 'aria-label': 'Uploads', hidden: true });
/** Whether the list of files is shown; null leaves it to the tray, which shows it only if a file needs a decision. */
let isExpanded = null;
let [uploads, running, timer, toldAt, whose] = [[], 0, null, 0, null];

const inState = (...states) => uploads.filter((it) => states.includes(it.state));

export const isUploading = (bucket, key) => inState('queued', 'sending').some((it) => it.bucket.name === bucket && it.key === key);

function advance() {
  while (running < BODIES_MAX) {
    const next = uploads.find((it) => it.state === 'queued');
    if (!next) break;
    running += 1;
    next.run().then(() => {
      running -= 1;
      advance();
      if (running && Date.now() - toldAt < TELL_MS) return;
      toldAt = Date.now();
      uploadEvents.dispatchEvent(new Event('stored'));
    });
  }
  timer ??= setTimeout(draw, 0);
}

function again(some, more) {
  some.forEach((upload) => Object.assign(upload, { state: 'queued', ...more }));
  advance();
}

function cancel(some) {
  some.forEach((upload) => upload.cancel());
  uploads = uploads.filter((it) => it.state !== 'cancelled');
  advance();
}

function status({ state, trouble, sent, file }) {
  if (state === 'failed') return `Failed: ${trouble.message}`;
  if (state === 'exists') return 'An object with this name already exists.';
  if (state !== 'sending') return state === 'done' ? `Uploaded, ${bytes(file.size)}` : 'Queued';
  return `${bytes(sent)} of ${bytes(file.size)}${trouble ? `. ${trouble.message} Retrying…` : ''}`;
}

function entry(upload) {
  const { state, key, file } = upload;
  const quiet = (label, act) => button(label, act, { class: 'quiet', 'aria-label': `${label} ${key}` });
  return h('li', { class: state }, h('div', null, h('p.long', null, key), h('p.note', null, status(upload))),
    actions(state === 'failed' && quiet('Retry', () => again([upload])),
      state === 'exists' && quiet('Replace', () => again([upload], { mayReplace: true })),
      state !== 'done' && quiet(state === 'exists' ? 'Skip' : 'Cancel', () => cancel([upload]))),
    state === 'sending' && bar(upload.sent, file.size, `Upload of ${key}`));
}

function draw() {
  timer = running ? setTimeout(draw, DRAW_MS) : null;
  element.hidden = !uploads.length;
  const [done, existing, failed] = [inState('done'), inState('exists'), inState('failed')];
  const shown = STATES.flatMap((state) => inState(state).slice(0, SHOWN_MAX)).slice(0, SHOWN_MAX);
  const quiet = (label, act) => button(label, act, { class: 'quiet' });
  const close = () => {
    [uploads, isExpanded] = [[], null];
    draw();
  };
  const showsFiles = isExpanded ?? existing.length + failed.length > 0;
  const toggle = () => {
    isExpanded = !showsFiles;
    clearTimeout(timer);
    draw();
  };
  const total = (amount) => uploads.reduce((sum, upload) => sum + amount(upload), 0);
  const trouble = shown.find((it) => it.state === 'sending' && it.trouble);
  update(element, h('div.card-head', null, h('h2', { 'aria-live': 'polite' }, `${count(done.length)} of ${counted(uploads.length, 'file')} uploaded`),
    h('div.overall', null, running > 0 && bar(total((it) => it.sent), total((it) => it.file.size), 'All uploads'), trouble && badge('retrying', 'warn')),
    actions(button(showsFiles ? 'Hide files' : 'Show files', toggle, { class: 'quiet', 'aria-expanded': String(showsFiles) }), existing.length > 1 && quiet('Replace all', () => again(existing, { mayReplace: true })),
      failed.length > 1 && quiet('Retry all', () => again(failed)),
      running ? quiet('Cancel all', () => cancel(uploads.filter((it) => it.state !== 'done'))) : quiet('Close', close))),
  h('div.stack.tight', { hidden: !showsFiles }, h('ul', { tabindex: 0, 'aria-label': 'Files' }, shown.map(entry)),
    shown[0] && command(sh`aws s3 cp ${`./${shown[0].file.name}`} ${s3Url(shown[0].bucket.name, shown[0].key)}`)));
}

/** Uploads each `file` to its `bucket` and `key`. */
export function enqueue(wanted) {
  uploads = uploads.concat(wanted.map((it) => new Upload(it)));
  advance();
}

/** The tray. Uploads that the end of a session broke off stay in it for who signs in as the same again. */
export function tray() {
  if (whose !== session.name) {
    cancel(inState('queued', 'sending'));
    uploads = [];
  }
  whose = session.name;
  advance();
  return element;
}

async function filesBelow(found) {
  if (found.isFile) return [{ path: found.fullPath.slice(1), file: await new Promise((...ends) => found.file(...ends)) }];
  const [reader, files] = [found.createReader(), []];
  for (;;) {
    const some = await new Promise((...ends) => reader.readEntries(...ends));
    if (!some.length) return files.flat();
    files.push(...await Promise.all(some.map(filesBelow)));
  }
}

/** The files that were dropped, those in folders too, each with its path. */
export async function droppedFiles({ items }) {
  const of = (item) => {
    const found = item.webkitGetAsEntry();
    return found ? filesBelow(found) : { path: item.getAsFile().name, file: item.getAsFile() };
  };
  return (await Promise.all([...items].filter((item) => item.kind === 'file').map(of))).flat();
}

addEventListener('beforeunload', (event) => running && event.preventDefault());
