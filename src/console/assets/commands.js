// Commands for a shell, and where clients reach S3.

import { session } from './api.js';

const KEPT = 'quorate.endpoint';

/** `text` as one word of a shell, whatever it holds. */
function word(text) {
  // A terminal acts on control characters that are pasted, whatever quotes are around them.
  if (/[\x00-\x1f\x7f]/.test(text)) {
    return `$'${text.replace(/[\x00-\x1f\x7f'\\]/g, (it) => `\\x${it.charCodeAt(0).toString(16).padStart(2, '0')}`)}'`;
  }
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** A command whose values are quoted. A list is several words, of which absent ones are left out. */
export function sh(parts, ...values) {
  const words = (value) => (Array.isArray(value) ? value.flat().filter(Boolean) : [value]).map((it) => word(String(it)));
  const join = (line, value, at) => {
    const text = words(value).join(' ');
    return (text ? line + text : line.trimEnd()) + parts[at + 1];
  };
  return values.reduce(join, parts[0]);
}

export const s3Url = (bucket, key = '') => `s3://${bucket}/${key}`;

/** Where S3 is: what was last typed in this browser, or else this host with S3's port. */
export function endpoint() {
  const { http, https } = session.s3_ports;
  const guess = location.protocol === 'https:' && https ? `https://${location.hostname}:${https}`
    : `http://${location.hostname}:${http}`;
  return localStorage.getItem(KEPT) ?? guess;
}

export function keepEndpoint(url) {
  if (url !== endpoint()) localStorage.setItem(KEPT, url);
}
