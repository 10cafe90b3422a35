// Numbers, sizes and times as people read them, and as the command `quorate` writes them.

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
export const NONE = '–';

const short = (number) => String(number >= 100 ? Math.round(number) : Number(number.toPrecision(number < 10 ? 2 : 3)));

export function bytes(amount) {
  if (amount == null) return NONE;
  const power = Math.max(0, Math.min(UNITS.length - 1, Math.floor(Math.log2(amount) / 10)));
  return `${short(amount / 1024 ** power)} ${UNITS[power]}`;
}

/** Bytes in the largest unit that loses none of them: what `parseBytes` and the command line read. */
export function exactBytes(amount) {
  const power = UNITS.findLastIndex((_, at) => amount % 1024 ** at === 0);
  return `${amount / 1024 ** power}${power ? UNITS[power] : ''}`;
}

/** `1.5GiB` and `10G` count in 1024s, `2TB` in 1000s. */
export function parseBytes(text) {
  const found = /^(\d+(?:\.\d+)?)\s*(?:([kmgtp])(ib|b)?|b)?$/i.exec(String(text).trim());
  if (!found) throw new Error(`'${text}' is not a valid size: use a value such as 500MiB or 2TB`);
  const power = found[2] ? 'kmgtp'.indexOf(found[2].toLowerCase()) + 1 : 0;
  return Math.round(found[1] * (found[3]?.toLowerCase() === 'b' ? 1000 : 1024) ** power);
}

export const count = (number) => (number == null ? NONE : number.toLocaleString('en-US'));
export const counted = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;
/** A bucket's replicas, with its replication factor if the cluster is too small for that. */
export const replicaCount = ({ n, replicas }) => (replicas < n ? `${replicas} (${n} configured, too few nodes)` : n);
export const percent = (part) => (part == null ? NONE : `${short(part * 100)}%`);
export const rate = (number) => (number >= 1000 ? count(Math.round(number)) : short(number));

export function span(seconds) {
  if (seconds == null) return NONE;
  if (seconds === 0) return '0 s';
  if (seconds < 1) return `${short(seconds * 1000)} ms`;
  if (seconds < 120) return `${seconds < 10 ? short(seconds) : Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} d`;
}

const two = (number) => String(number).padStart(2, '0');

/** The time of day where the browser is. */
export function clock(time) {
  const date = new Date(time);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(':');
}

export function moment(time) {
  const date = new Date(time);
  return `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())} ${clock(time)}`;
}

export function quota({ bytes: most, objects }) {
  return [most && bytes(most), objects && counted(objects, 'object')].filter(Boolean).join(', ') || 'none';
}
