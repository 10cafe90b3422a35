// Where the copies of an object lie, and whether they agree.

import { admin } from './api.js';
import { sh } from './commands.js';
import { h } from './dom.js';
import { NONE, bytes, counted, moment } from './format.js';
import { to } from './routes.js';
import { badge, card, command, note, table } from './widgets.js';

const HOLDING = { object: 'the object', deleted: 'a tombstone', nothing: 'nothing', unknown: 'no answer' };

const query = ({ bucket, key }) => new URLSearchParams({ bucket, key });
export const locate = (object) => admin('GET', `locate?${query(object)}`);

/** An owner that did not answer is counted neither as agreeing nor as differing. */
function verdict(owners) {
  const heard = owners.filter((it) => it.holding !== 'unknown');
  if (new Set(heard.map((it) => it.stamp)).size > 1) return badge('The copies differ', 'warn');
  if (heard.length < owners.length) return badge(`${heard.length} of ${owners.length} owners answered`, 'warn');
  if (heard[0].holding === 'nothing') return badge('Nothing is stored under this key');
  return badge(owners.length === 1 ? 'There is one copy' : `All ${owners.length} copies agree`, 'good');
}

/** What each owner has of a key. */
export function replicas(place) {
  const owners = place.replicas.filter((it) => it.role === 'owner');
  const fallbacks = place.replicas.filter((it) => it.role === 'fallback').map((it) => it.name);
  const newest = owners.map((it) => it.stamp ?? '').sort().at(-1);
  const has = (it) => (it.holding === 'unknown' ? badge(HOLDING.unknown, 'warn')
    : [HOLDING[it.holding], (it.stamp ?? '') !== newest && [' ', badge('older', 'warn')]]);
  return h('div.stack.tight', null, h('p', null, verdict(owners), ` in partition ${place.partition}`), table('Copies', [
    { title: 'Owner', kind: 'name', cell: (it) => it.name },
    { title: 'Zone', cell: (it) => it.zone },
    { title: 'Has', cell: has },
    { title: 'Written', cell: (it) => (it.stamp ? h('span', { title: it.stamp }, moment(parseInt(it.stamp, 10))) : NONE) },
  ], owners), fallbacks.length > 0 && note(`Fallbacks: ${fallbacks.join(', ')}`));
}

function extents(kept) {
  if (!kept.extents_count) return note('Its bytes lie beside its head.');
  const share = ({ node, has }) => badge(`${node}: ${has}`, ['nothing', 'unknown'].includes(has) ? 'warn' : null);
  return [table('Extents', [
    { title: 'Extent', cell: (it) => bytes(it.bytes) },
    { title: 'Who has what', cell: (it) => h('span.badges', null, it.owners.map(share)) },
  ], kept.extents), kept.extents.length < kept.extents_count && note(`The first ${kept.extents.length} of ${counted(kept.extents_count, 'extent')}.`)];
}

function lost(writes) {
  return writes.length > 0 && [h('h3', null, 'Writes that lost to a concurrent one'), table('Lost writes', [
    { title: 'Written', cell: (it) => moment(it.unix_ms) },
    { title: 'Through', cell: (it) => it.node },
    { title: 'Size', kind: 'number', cell: (it) => (it.size == null ? 'a deletion' : bytes(it.size)) },
  ], writes)];
}

/** All that operators can know of where the current version of an object is. */
export async function copiesCard({ bucket, key }) {
  const ask = (what) => admin('GET', `object/${what}?${query({ bucket, key })}`);
  const [place, kept, history] = await Promise.all([locate({ bucket, key }), ask('bytes').catch((error) => ({ error })), ask('history').catch(() => null)]);
  const untold = kept.error?.status !== 404 && note(`Where its bytes are cannot be told: ${kept.error?.message}`);
  return card('Copies', { controls: h('a', { href: to('ring', { bucket, key }) }, 'Show in the ring') },
    replicas(place), kept.error ? untold : extents(kept), history && lost(history.lost),
    command(sh`quorate locate ${bucket} ${key}` + (kept.extents_count ? sh`; quorate object bytes ${bucket} ${key}` : '')));
}
