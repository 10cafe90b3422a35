// Text and pictures of objects, shown in a frame that has no origin: whatever they hold, they reach no session.

import { h } from './dom.js';
import { bytes } from './format.js';
import { request } from './s3.js';
import { note } from './widgets.js';

const TEXT_BYTES_MAX = 128 * 1024;
const PICTURE_BYTES_MAX = 32 * 2 ** 20;
const PICTURES = { png: 'png', jpg: 'jpeg', jpeg: 'jpeg', gif: 'gif', webp: 'webp', avif: 'avif', bmp: 'bmp', svg: 'svg+xml' };

function pictureType(key, stored) {
  const kinds = Object.values(PICTURES).map((kind) => `image/${kind}`);
  return [stored, `image/${PICTURES[key.split('.').at(-1).toLowerCase()]}`].find((type) => kinds.includes(type));
}

/** The text that `data` is the beginning of; null if it is none. */
function textOf(data) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true }).decode(data, { stream: true });
    return text.includes('\0') ? null : text;
  } catch {
    return null;
  }
}

function sandbox(content) {
  const frame = h('iframe.preview', { src: 'sandbox.html', sandbox: 'allow-scripts', title: 'Preview' });
  // A frame without an origin cannot be named as the receiver.
  frame.onload = () => frame.contentWindow.postMessage({ ...content, scheme: getComputedStyle(frame).colorScheme }, '*');
  return frame;
}

/** What can be shown of the object at `target`, whose HEAD had these headers. */
export async function preview(target, headers) {
  const size = Number(headers.get('content-length'));
  if (!size) return note('The object is empty.');
  const type = pictureType(target.key, headers.get('content-type'));
  if (type && size > PICTURE_BYTES_MAX) return note(`Image previews are limited to ${bytes(PICTURE_BYTES_MAX)}.`);
  const range = `bytes=0-${(type ? PICTURE_BYTES_MAX : TEXT_BYTES_MAX) - 1}`;
  const data = await (await request('GET', { ...target, headers: { range } })).arrayBuffer();
  if (type) return sandbox({ data, type });
  const text = textOf(data);
  if (text == null) return note('Previews are available only for text and images.');
  return [sandbox({ text }), size > TEXT_BYTES_MAX && note(`Showing the first ${bytes(TEXT_BYTES_MAX)}.`)];
}
