// Where the copies of an object lie, and whether they agree.

import { admin } from './api.js';
import { sh } from './commands.js';
import { h } from './dom.js';
import { NONE, bytes, counted, moment } from './format.js';
import { to } from './routes.js';
import { badge, card, command, note, table } from './widgets.js';

const HOLDING = { object: 'object', deleted: 'tombstone', nothing: 'none', unknown: 'no response' };

const query = ({ bucket, key }) => new URLSearchParams({ bucket, key });
export const locate = (object) => admin('GET', `locate?${query(object)}`);

/** An owner that did not answer is counted neither as agreeing nor as differing. */
function verdict(owners) {
  const heard = owners.filter((it) => it.holding !== 'unknown');
  if (new Set(heard.map((it) => it.stamp)).size > 1) return badge('Replicas are out of sync', 'warn');
  if (heard.length < owners.length) return badge(`${heard.length} of ${counted(owners.length, 'replica')} responded`, 'warn');
  if (heard[0].holding === 'nothing') return badge('No object has this key');
  return badge(owners.length === 1 ? 'Stored on 1 replica' : `All ${owners.length} replicas are in sync`, 'good');
}

/** What each owner has of a key. */
export function replicas(place) {
  const owners = place.replicas.filter((it) => it.role === 'owner');
  const fallbacks = place.replicas.filter((it) => it.role === 'fallback').map((it) => it.name);
  const newest = owners.map((it) => it.stamp ?? '').sort().at(-1);
  const has = (it) => (it.holding === 'unknown' ? badge(HOLDING.unknown, 'warn')
    : [HOLDING[it.holding], (it.stamp ?? '') !== newest && [' ', badge('stale', 'warn')]]);
  return h('div.stack.tight', null, h('p', null, verdict(owners), ` in partition ${place.partition}`), table('Replicas', [
    { title: 'Node', kind: 'name', cell: (it) => it.name },
    { title: 'Zone', cell: (it) => it.zone },
    { title: 'Stored record', cell: has },
    { title: 'Written', cell: (it) => (it.stamp ? h('span', { title: it.stamp }, moment(parseInt(it.stamp, 10))) : NONE) },
  ], owners), fallbacks.length > 0 && note(`Fallback nodes: ${fallbacks.join(', ')}`));
}

function extents(kept) {
  if (!kept.extents_count) return note('The data is stored inline with the object metadata.');
  const share = ({ node, has }) => badge(`${node}: ${has}`, ['nothing', 'unknown'].includes(has) ? 'warn' : null);
  return [table('Extents', [
    { title: 'Extent size', cell: (it) => bytes(it.bytes) },
    { title: 'Placement', cell: (it) => h('span.badges', null, it.owners.map(share)) },
  ], kept.extents), Number.isInteger(kept.pack_offset) && note('The extent is a pack, which this object shares with other small objects.'),
  kept.extents.length < kept.extents_count && note(`Showing the first ${kept.extents.length} of ${counted(kept.extents_count, 'extent')}.`)];
}

function lost(writes) {
  return writes.length > 0 && [h('h3', null, 'Writes superseded by a concurrent write'), table('Superseded writes', [
    { title: 'Written', cell: (it) => moment(it.unix_ms) },
    { title: 'Coordinator', cell: (it) => it.node },
    { title: 'Size', kind: 'number', cell: (it) => (it.size == null ? 'delete' : bytes(it.size)) },
  ], writes)];
}

/** All that operators can know of where the current version of an object is. */
export async function copiesCard({ bucket, key }) {
  const ask = (what) => admin('GET', `object/${what}?${query({ bucket, key })}`);
  const [place, kept, history] = await Promise.all([locate({ bucket, key }), ask('bytes').catch((error) => ({ error })), ask('history').catch(() => null)]);
  const untold = kept.error?.status !== 404 && note(`Cannot locate the object data: ${kept.error?.message}`);
  return card('Replicas', { controls: h('a', { href: to('ring', { bucket, key }) }, 'View in ring') },
    replicas(place), kept.error ? untold : extents(kept), history && lost(history.lost),
    command(sh`quorate locate ${bucket} ${key}` + (kept.extents_count ? sh`; quorate object bytes ${bucket} ${key}` : '')));
}
