// Text, pictures, recordings and PDF files of objects, shown in a frame that has no origin: whatever they hold, they reach no session.

import { own } from './api.js';
import { h } from './dom.js';
import { bytes } from './format.js';
import { request } from './s3.js';
import { note } from './widgets.js';

const TEXT_BYTES_MAX = 128 * 1024;
const PICTURE_BYTES_MAX = 32 * 2 ** 20;
const PICTURES = { png: 'png', jpg: 'jpeg', jpeg: 'jpeg', gif: 'gif', webp: 'webp', avif: 'avif', bmp: 'bmp', svg: 'svg+xml' };

const PLAYERS = { mp4: 'video', m4v: 'video', mov: 'video', webm: 'video', ogv: 'video', mp3: 'audio', m4a: 'audio', wav: 'audio', ogg: 'audio', opus: 'audio', flac: 'audio' };

const extensionOf = (key) => key.split('.').at(-1).toLowerCase();

function pictureType(key, stored) {
  const kinds = Object.values(PICTURES).map((kind) => `image/${kind}`);
  return [stored, `image/${PICTURES[extensionOf(key)]}`].find((type) => kinds.includes(type));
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
  const frame = h('iframe.preview', { src: 'sandbox.html', sandbox: 'allow-scripts', allow: content.player && 'fullscreen *', title: 'Preview' });
  // A frame without an origin cannot be named as the receiver.
  frame.onload = () => frame.contentWindow.postMessage({ ...content, scheme: getComputedStyle(frame).colorScheme }, '*');
  return frame;
}

/** Browsers show no PDF file in a sandboxed frame, so `pdf.html` provides an inner frame that has no origin either. */
async function pdf(target, size) {
  if (!navigator.pdfViewerEnabled) return note('This browser cannot show PDF files in a page. Download the object to view it.');
  if (size > PICTURE_BYTES_MAX) return note(`PDF previews are limited to ${bytes(PICTURE_BYTES_MAX)}.`);
  const data = await (await request('GET', { ...target, headers: { range: `bytes=0-${PICTURE_BYTES_MAX - 1}` } })).arrayBuffer();
  const frame = h('iframe.preview.tall', { src: 'pdf.html', title: 'Preview' });
  frame.onload = () => frame.contentWindow[0].postMessage({ data }, '*');
  return frame;
}

/** What can be shown of the object at `target`, whose HEAD had these headers. */
export async function preview(target, headers) {
  const size = Number(headers.get('content-length'));
  if (!size) return note('The object is empty.');
  const [stored, extension] = [headers.get('content-type') ?? '', extensionOf(target.key)];
  if (extension === 'pdf' || stored.startsWith('application/pdf')) return pdf(target, size);
  const player = /^(video|audio)\//.exec(stored)?.[1] ?? (Object.hasOwn(PLAYERS, extension) && PLAYERS[extension]);
  if (player) {
    // The player requests only the ranges that it needs, so the size of the object does not matter.
    const { url } = await own('POST', 'links', { bucket: target.bucket, key: target.key, version: target.query.versionId, is_for_playback: true });
    return sandbox({ player, url });
  }
  const type = pictureType(target.key, headers.get('content-type'));
  if (type && size > PICTURE_BYTES_MAX) return note(`Image previews are limited to ${bytes(PICTURE_BYTES_MAX)}.`);
  const range = `bytes=0-${(type ? PICTURE_BYTES_MAX : TEXT_BYTES_MAX) - 1}`;
  const data = await (await request('GET', { ...target, headers: { range } })).arrayBuffer();
  if (type) return sandbox({ data, type });
  const text = textOf(data);
  if (text == null) return note('Previews are available only for text, images, PDF files, video and audio.');
  return [sandbox({ text }), size > TEXT_BYTES_MAX && note(`Showing the first ${bytes(TEXT_BYTES_MAX)}.`)];
}
