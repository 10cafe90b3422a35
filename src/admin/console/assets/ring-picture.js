// The ring as a picture: partitions go clockwise from the top, each node has a lane, and the rim tells of proofs.

import { svg } from './dom.js';

const [INNER, OUTER, RIM] = [96, 182, 190];
/** More nodes would have lanes too thin to see: then a lane is a place among the owners. */
export const LANES_MAX = 12;
const COLOURS = 8;

export const colourOf = (place) => `colour-${place % COLOURS}`;

function point(turn, radius) {
  const angle = turn * 2 * Math.PI;
  return `${(Math.sin(angle) * radius).toFixed(2)} ${(-Math.cos(angle) * radius).toFixed(2)}`;
}

/** Arcs over the partitions with these numbers, which ascend; neighbours are one arc. */
function arcs(numbers, all, radius) {
  let path = '';
  for (let at = 0; at < numbers.length; at += 1) {
    const first = numbers[at];
    while (numbers[at + 1] === numbers[at] + 1) at += 1;
    const [from, until] = [first / all, (numbers[at] + 1) / all];
    // In two halves, as an arc that ends where it begins is not drawn.
    const arc = (turn) => `A${radius} ${radius} 0 0 1 ${point(turn, radius)}`;
    path += `M${point(from, radius)}${arc((from + until) / 2)}${arc(until)}`;
  }
  return path;
}

/** Collects the numbers of partitions that are drawn alike. */
class Strokes extends Map {
  add(style, radius, number) {
    const name = `${style}@${radius}`;
    if (!this.has(name)) this.set(name, { style, radius, numbers: [] });
    this.get(name).numbers.push(number);
  }

  paths(all, width) {
    const path = ({ style, radius, numbers }) => svg('path', { class: style, 'stroke-width': width, d: arcs(numbers, all, radius) });
    return [...this.values()].map(path);
  }
}

/** The lanes and the rim. Each partition has `owners` and `coming`, which are nodes with a `place`, and a `tone`. */
export function lanes(nodes, partitions, chosenNode) {
  const isByNode = nodes.length <= LANES_MAX;
  const width = (OUTER - INNER) / Math.max(3, isByNode ? nodes.length : 0);
  const radius = (node, rank) => OUTER - ((isByNode ? node.place : rank) + 0.5) * width;
  const style = (node, role) => `${node.liveness === 'up' ? colourOf(node.place) : 'down'} ${role}${chosenNode && chosenNode !== node.node_id ? ' faint' : ''}`;
  const [owned, rim] = [new Strokes(), new Strokes()];
  partitions.forEach(({ owners, coming, tone }, number) => {
    owners.forEach((node, rank) => owned.add(style(node, rank && isByNode ? 'owner' : 'first'), radius(node, rank), number));
    if (isByNode) coming.forEach((node) => owned.add(style(node, 'coming'), radius(node), number));
    rim.add(`rim ${tone}`, RIM, number);
  });
  const track = (node) => svg('circle', { class: node.liveness === 'up' ? 'track' : 'track down', r: radius(node), 'stroke-width': width - 3 });
  const cross = (node) => node.liveness !== 'up' && svg('circle', { class: 'struck', r: radius(node) });
  return [isByNode && nodes.map(track), owned.paths(partitions.length, width - 3), isByNode && nodes.map(cross), rim.paths(partitions.length, 5)];
}

/** What points at a partition, and the words in the middle. */
export function marks(number, all, large, small) {
  const turn = (number + 0.5) / all;
  return [
    svg('text', { class: 'large', y: 2 }, large), svg('text', { class: 'small', y: 24 }, small),
    number != null && svg('path', { class: 'needle', d: `M${point(turn, INNER - 8)}L${point(turn, RIM + 9)}` }),
    number != null && svg('path', { class: 'pin', d: `M${point(turn, RIM + 11)}h0` }),
  ];
}

/** The partition that a pointer is at. */
export function partitionAt({ currentTarget, clientX, clientY }, all) {
  const box = currentTarget.getBoundingClientRect();
  const angle = Math.atan2(clientX - box.left - box.width / 2, box.top + box.height / 2 - clientY);
  return Math.floor(((angle / (2 * Math.PI) + 1) % 1) * all);
}
