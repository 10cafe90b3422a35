// The dialog that confirms the time of the node that serves the console.

import { admin } from './api.js';
import { ask } from './dialog.js';
import { button } from './widgets.js';

const confirmTime = () => ask({
  title: 'Confirm the time', action: 'Resume deletions', isDangerous: true,
  text: `Your clock shows ${new Date().toUTCString()}. If the node that serves this console agrees, it deletes all objects and keys that expire before that time.`,
  line: () => 'quorate cluster confirm-time --force',
  run: () => admin('POST', 'cluster/confirm-time', { now_unix_ms: Date.now(), force: true }, undefined),
});

/**
 * Returns the button for the dialog if a node has unconfirmed time.
 * @param {{ code: string }[]} findings
 */
export const timeButton = (findings) => findings.some(({ code }) => code === 'TIME_UNCONFIRMED') && button('Confirm time', confirmTime);
