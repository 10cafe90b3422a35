// The state of an upgrade in the console, and the dialogs that hold and finalize it.

import { admin } from './api.js';
import { ask } from './dialog.js';
import { h, update } from './dom.js';
import { button, card } from './widgets.js';

/** @typedef {{ stage: string, held: boolean, has_sites: boolean, summary: string }} UpgradeReport */

const hold = () => ask({
  title: 'Hold the upgrade', action: 'Hold',
  text: 'Upgraded nodes keep writing the current formats until you finalize the upgrade, so you can roll them back.',
  line: () => 'quorate upgrade hold',
  run: () => admin('POST', 'upgrade/hold', {}, undefined),
});

/** @param {UpgradeReport} report */
const finalize = ({ has_sites: hasSites }) => ask({
  title: 'Finalize the upgrade', action: hasSites ? 'Finalize at all sites' : 'Finalize', isDangerous: true,
  text: `The new formats start, and no node can be rolled back afterwards.${hasSites ? ' Check first that every site is upgraded.' : ''}`,
  line: () => `quorate upgrade finalize${hasSites ? ' --all-sites' : ''}`,
  run: () => admin('POST', 'upgrade/finalize', { all_sites: hasSites }, undefined),
});

/**
 * Draws the current state into `element`, which stays empty if the state is unavailable.
 * @param {HTMLElement} element
 * @returns {Promise<void>}
 */
export async function drawUpgrade(element) {
  /** @type {?UpgradeReport} */
  const report = await admin('GET', 'upgrade', undefined, undefined).catch(() => null);
  const change = () => (report?.held ? finalize(report) : hold()).then(() => drawUpgrade(element));
  const controls = button(report?.held ? 'Finalize upgrade' : 'Hold upgrade', change);
  update(element, report && card('Upgrade', { controls, line: 'quorate upgrade status' }, h('p', null, report.summary)));
}
