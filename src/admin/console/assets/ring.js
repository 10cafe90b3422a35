// Who owns what: the ring, each node's share of it, a partition's owners, and where a key lies.

import { admin, own } from './api.js';
import { lastStatus } from './cluster.js';
import { sh } from './commands.js';
import { locate, replicas } from './copies.js';
import { fill, h, svg, update } from './dom.js';
import { count, counted, percent, span } from './format.js';
import { LANES_MAX, colourOf, lanes, marks, partitionAt } from './ring-picture.js';
import { badge, button, card, command, facts, field, heading, note, problem, table, valuesOf } from './widgets.js';

const TYPING_MS = 200;

/** The reports of the admin API, put together. */
async function survey() {
  const [status, ring, report] = await Promise.all([lastStatus(), admin('GET', 'ring'), admin('GET', 'ring/partitions')]);
  const about = (id) => ({ name: id.slice(0, 8), node_id: id, ...status.nodes.find((it) => it.node_id === id), ...ring.nodes.find((it) => it.node_id === id) });
  const named = report.nodes.map(about);
  const nodes = named.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  nodes.forEach((node, place) => { node.place = place; });
  const partitions = [...report.partitions, ...report.ranges].map(({ owners: places, goal = [], proof_seconds: age, bucket }) => {
    const owners = places.map((place) => named[place]);
    const up = owners.filter((node) => node.liveness === 'up').length;
    const isProven = age != null && age <= (status.redundancy?.fresh_seconds ?? 0);
    const tone = up * 2 <= owners.length ? 'bad' : isProven && up === owners.length ? 'good' : 'warn';
    return { owners, age, tone, bucket, coming: goal.filter((place) => !places.includes(place)).map((place) => named[place]) };
  });
  const numbers = [...report.numbers, ...report.ranges.map((it) => it.partition)];
  const byNumber = new Map(numbers.map((number, index) => [number, { ...partitions[index], index }]));
  return { ring, nodes, numbers, byNumber, ranges: report.ranges.length, partitions: partitions.slice(0, report.partitions.length) };
}

const swatch = (node) => h('span.swatch', { class: node.liveness === 'up' ? colourOf(node.place) : 'down' });
const names = (nodes) => nodes.length > 0 && h('span.badges', null, nodes.map((node) =>
  h('span', null, swatch(node), node.name, node.liveness !== 'up' && [' ', badge('down', 'bad')])));

function shares({ ring, nodes, ranges }, chosen, choose) {
  const name = (node) => button([swatch(node), node.name], () => choose(node.node_id), { class: 'quiet', 'aria-pressed': String(chosen === node.node_id) });
  return card('Partition distribution', { line: 'quorate ring' }, table('Partition distribution', [
    { title: 'Node', cell: (node) => [name(node), node.liveness !== 'up' && badge('down', 'bad')] },
    { title: 'Zone', cell: (node) => node.zone },
    { title: 'Partitions', kind: 'number', cell: (node) => count(node.partitions) },
    { title: 'Actual share', kind: 'number', cell: (node) => percent(node.owns) },
    { title: 'Ideal share', kind: 'number', cell: (node) => percent(node.fair) },
  ], nodes), note(`Balance: ${ring.balance.toFixed(2)} (1.00 is ideal). Partitions spread across the maximum number of zones: ${count(ring.zone_spread)} of ${count(ring.partitions)}.`,
    ranges > 0 && ` The ring does not show the ${counted(ranges, 'range')} of split index shards.`));
}

function legend({ nodes }) {
  const rim = (tone, text) => h('span', null, h('span.swatch', { class: tone }), text);
  return [
    h('p.note.badges', null, 'Outer ring:', rim('good', 'in sync'), rim('warn', 'not verified, or a replica is down'), rim('bad', 'no quorum')),
    nodes.some((node) => node.liveness !== 'up') && h('p.notice.warn', null, `Down, and drawn in grey: ${nodes.filter((node) => node.liveness !== 'up').map((node) => node.name).join(', ')}.`),
    note(nodes.length <= LANES_MAX ? 'Each track represents a node. Solid segments mark partitions where it is the first replica, pale segments where it is another replica, and pulsing segments where it is joining.'
      : 'The outer track shows the first replica of each partition. The inner tracks show the other replicas.'),
  ];
}

/** The form for a key. It tells `found` of the key's partition. */
function finder(buckets, { bucket, key }, found) {
  if (!buckets.length) return note('Create a bucket before you look up a key.');
  const result = h('div.stack.tight', { 'aria-live': 'polite' });
  const form = h('form.row', { onsubmit: (event) => event.preventDefault() },
    field({ label: 'Bucket', name: 'bucket', options: buckets.map((it) => it.name), value: bucket }),
    field({ label: 'Key', name: 'key', value: key, placeholder: 'photos/cat.jpg' }));
  let [timer, asked] = [];
  const look = async () => {
    const mine = valuesOf(form);
    asked = mine;
    if (!mine.key) return fill(result);
    const { place, error } = await locate(mine).then((it) => ({ place: it }), (it) => ({ error: it }));
    if (asked !== mine) return undefined;
    if (place) found(place.partition);
    return fill(result, error ? problem(error) : [replicas(place), command(sh`quorate locate ${mine.bucket} ${mine.key}`)]);
  };
  form.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(look, TYPING_MS);
  };
  look();
  return [form, result];
}

export async function show(page) {
  let [model, buckets] = await Promise.all([survey(), own('GET', 'buckets').catch(() => [])]);
  let [node, number] = [page.parameters.node, null];
  const [drawn, marked, sharesPlace, details, explained] = [svg('g'), svg('g'), h('div'), h('div'), h('div.stack.tight')];
  const numberField = field({ label: 'Partition number', type: 'number', min: 0, placeholder: '0',
    oninput: ({ target }) => target.value && target.validity.valid && point(Number(target.value)) });
  const mark = () => {
    const [partition, all] = [model.byNumber.get(number), model.partitions.length];
    update(marked, partition?.index < all ? marks(partition.index, all, String(number), 'partition') : marks(null, all, count(all), `partitions, ${counted(model.ring.n, 'replica')}`));
    update(details, !partition ? note('Select a partition in the ring, or enter its number.') : facts({
      'Range of bucket': partition.bucket,
      Replicas: names(partition.owners),
      'Joining replicas': names(partition.coming),
      'Last verified in sync': partition.age == null ? 'never' : `${span(partition.age)} ago`,
    }));
  };
  const point = (at) => {
    number = at;
    numberField.querySelector('input').value = at;
    mark();
  };
  const draw = () => {
    update(drawn, lanes(model.nodes, model.partitions, node));
    update(sharesPlace, shares(model, node, (id) => {
      node = node === id ? null : id;
      draw();
    }));
    update(explained, legend(model));
    mark();
  };
  const picture = svg('svg', { class: 'ring', viewBox: '-208 -208 416 416', role: 'img', 'aria-label': 'Ring diagram. The tables on this page contain the same information.',
    onclick: (event) => point(model.numbers[partitionAt(event, model.partitions.length)]) }, drawn, marked);
  fill(page.root, heading('Ring'), h('div.columns', null,
    h('div.stack', null, card(null, {}, picture, explained), card('Partition', {}, h('div.row', null, numberField, details))),
    h('div.stack', null, sharesPlace, card('Locate a key', {}, finder(buckets, page.parameters, point)))));
  draw();
  page.every(3000, async () => {
    model = await survey();
    draw();
  });
}
