// Requests, errors, latency and throughput of the last hour, as plots.

import { h, svg, update } from './dom.js';
import { NONE, bytes, clock, rate, span } from './format.js';
import { note } from './widgets.js';

const [WIDTH, HEIGHT] = [600, 100];
/** A node that has not run for an hour shows so many minutes, the fewest that hold all that it has. */
const WINDOWS = [5, 15, 30, 60];

const perSecond = (name) => (sample, step) => sample[name] / step;
const PLOTS = [
  { title: 'Requests', least: 1, text: (it) => `${rate(it)}/s`, lines: { all: perSecond('requests') } },
  { title: 'Errors', least: 1, text: (it) => `${rate(it)}/s`, lines: { '4xx': perSecond('refused'), '5xx': perSecond('failed') } },
  { title: 'Latency', least: 0.01, text: span, lines: { p50: (it) => it.p50_seconds, p99: (it) => it.p99_seconds } },
  { title: 'Throughput', least: 1024, base: 2, text: (it) => `${bytes(it)}/s`, lines: { in: perSecond('bytes_in'), out: perSecond('bytes_out') } },
];

/** The next round number at or above `value`. */
function ceiling(value, base = 10) {
  const power = base ** Math.floor(Math.log(value) / Math.log(base));
  return power * [1, 2, 5, 10].find((factor) => factor * power >= value * 0.9999);
}

/** A line through the points that have a value; one without neighbours is a dot. */
function path(points) {
  const step = ({ x, y }, at) => (y == null ? '' : `${points[at - 1]?.y == null ? `M${x} ${y}` : ''}L${x} ${y}`);
  return points.map(step).join('');
}

function plot({ title, least, base, text, lines }, view) {
  const { samples, step, x, chosen, minutes } = view;
  const values = Object.values(lines).map((value) => samples.map((sample) => value(sample, step)));
  const top = ceiling(Math.max(least, ...values.flat()), base);
  const y = (value) => (value == null ? null : (HEIGHT - (value / top) * HEIGHT).toFixed(1));
  const legend = Object.keys(lines).map((name, at) => {
    const value = values[at][chosen];
    return h('span.key', { class: `series-${at}` }, `${name} `, h('b', null, value == null ? NONE : text(value)));
  });
  const picture = svg('svg', {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', onpointermove: view.point, onpointerleave: view.leave,
    'aria-label': `${title} over the last ${minutes} minutes, peak ${text(Math.max(0, ...values.flat()))}`,
  },
  svg('path', { class: 'grid', d: `M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}` }),
  values.map((line, at) => svg('path', { class: `line series-${at}`, d: path(line.map((value, place) => ({ x: x(samples[place]), y: y(value) }))) })),
  view.isPointed && svg('path', { class: 'cursor', d: `M${x(samples[chosen])} 0V${HEIGHT}` }));
  return h('figure.plot', null, h('figcaption', null, h('strong', null, title), h('span.keys', null, legend)),
    h('div.axis', null, text(top)), picture,
    h('div.axis', null, h('span', null, `${minutes} min ago`), h('span', null, clock(samples[chosen].unix_ms))));
}

/** The plots, and what gives them a report of the admin API. The pointer chooses the moment whose values are told. */
export function trafficPlots() {
  const element = h('div.plots');
  let [report, pointedAt] = [null, null];
  const draw = (fresh = report) => {
    report = fresh;
    const { samples, step_seconds: step } = report;
    if (!samples.length) return update(element, note(`No data yet. The first sample is taken ${step} seconds after the node starts.`));
    const end = samples.at(-1).unix_ms;
    const minutes = WINDOWS.find((it) => end - samples[0].unix_ms <= it * 60000) ?? WINDOWS.at(-1);
    const x = (sample) => Math.max(0, WIDTH * (1 - (end - sample.unix_ms) / (minutes * 60000))).toFixed(1);
    const found = pointedAt == null ? -1 : samples.findIndex((sample) => x(sample) >= pointedAt);
    const pointAt = (place) => {
      pointedAt = place;
      draw();
    };
    const point = ({ currentTarget, clientX }) => {
      const box = currentTarget.getBoundingClientRect();
      pointAt(((clientX - box.left) / box.width) * WIDTH);
    };
    const view = { samples, step, x, minutes, point, leave: () => pointAt(null), isPointed: found >= 0, chosen: found >= 0 ? found : samples.length - 1 };
    return update(element, PLOTS.map((it) => plot(it, view)));
  };
  return { element, draw };
}
