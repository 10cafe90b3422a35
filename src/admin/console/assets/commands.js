// Commands for a shell, and where clients reach S3.

import { session } from './api.js';
import { DECEPTIVE } from './dom.js';

const KEPT = 'quorate.endpoint';

/** The AWS CLI replaces an option's value with the contents of the file or URL that it names. */
const AWS_REFERENCE = /^(fileb?|https?):\/\//;
const FLAG = /^--[a-z][a-z-]*(=|$)/;

const escaped = (character) => [...new TextEncoder().encode(character)].map((byte) => `\\x${byte.toString(16).padStart(2, '0')}`).join('');

/** `text` as one word of a shell, whatever it holds. */
function word(text) {
  // A terminal acts on control characters that are pasted, whatever quotes are around them.
  if (/[\t\n\r]/.test(text) || text.search(DECEPTIVE) >= 0) return `$'${text.replace(/[\t\n\r'\\]/g, escaped).replace(DECEPTIVE, escaped)}'`;
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * A command whose values are quoted. A list is several words, of which absent ones are left out; flags that vary belong
 * in a list. The program does not take any other value for an option or for the name of a file to read.
 */
export function sh(parts, ...values) {
  const program = /^[;\s]*(\S*)/.exec(parts[0])[1];
  // Once an argument starts with a hyphen, it and the later arguments go after `--`, at the end of the command.
  const last = [];
  const appendOne = (line, text, option) => {
    if (option && text.startsWith('-')) return `${line.trimEnd()}=${word(text)}`;
    if (option && option !== '--endpoint-url' && program === 'aws' && AWS_REFERENCE.test(text)) return `${line}file://<(printf %s ${word(text)})`;
    if (option || !['quorate', 'mc'].includes(program) || !(last.length || text.startsWith('-'))) return line + word(text);
    last.push(word(text));
    return line.trimEnd();
  };
  const append = (line, value, before) => {
    if (!Array.isArray(value)) return appendOne(line, String(value), /(?:^| )(--[a-z-]+) $/.exec(before)?.[1]);
    const words = value.flat().filter(Boolean).map(String);
    const isLiteral = (text, at) => FLAG.test(text) || words.slice(0, at + 1).includes('--');
    return words.reduce((start, text, at) => (isLiteral(text, at) ? `${start} ${word(text)}`
      : appendOne(`${start} `, text, FLAG.test(words[at - 1] ?? '') && words[at - 1])), line.trimEnd());
  };
  const line = values.reduce((start, value, at) => append(start, value, parts[at]) + parts[at + 1], parts[0]);
  return last.length ? `${line} -- ${last.join(' ')}` : line;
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
