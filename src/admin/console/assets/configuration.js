// The Configuration page, which compares the settings of the nodes and reloads them.

import { admin } from './api.js';
import { ask } from './dialog.js';
import { fill, h, update } from './dom.js';
import { NONE } from './format.js';
import { badge, button, card, heading, table, toast } from './widgets.js';

const KEY = { title: 'Key', kind: 'name', cell: (it) => [it.key, ' ', it.reloadable && badge('reloadable', 'info')] };
const VALUE = { title: 'Value', kind: 'prose', cell: (it) => it.value || NONE };
const NODES = { title: 'Nodes', kind: 'prose', cell: (it) => it.nodes.join(', ') };

function settingsCard(title, line, columns, settings) {
  const rows = settings.flatMap((setting) => setting.values.map((group) => ({ ...setting, ...group })));
  return rows.length > 0 && card(title, { line }, table(title, columns, rows));
}

const warnings = ({ nodes, missing }) => [
  ...missing.map((it) => `The settings of ${it.name} are unknown: ${it.reason}.`),
  ...nodes.filter((it) => it.reload_failed).map((it) => `The latest reload of ${it.name} failed. Reload again to see the cause.`),
  ...nodes.filter((it) => it.needs_restart.length).map((it) => `${it.name} needs a restart for ${it.needs_restart.join(', ')}.`),
].map((text) => h('p.notice.warn', null, text));

async function reload() {
  const { applied, nodes, missing } = await admin('POST', 'config/reload', {});
  const errors = nodes.filter((it) => it.error).map((it) => `${it.name}: ${it.error}`);
  if (errors.length) throw new Error(`${applied ? 'The reload is incomplete' : 'No node changed its settings'}. ${errors.join('; ')}`);
  toast(`Reloaded ${nodes.length} of ${nodes.length + missing.length} nodes`, missing.length ? 'warn' : 'good');
}

export async function show(page) {
  const content = h('div.stack');
  const confirm = async () => {
    await ask({
      title: 'Reload the configuration', action: 'Reload', line: () => 'quorate config reload', run: reload,
      text: 'Each node will reread its own configuration file and TLS certificate. If any file is invalid, no node changes its settings.',
    });
    await refresh();
  };
  fill(page.root, heading('Configuration', button('Reload', confirm, { class: 'primary' })), content);
  const refresh = await page.every(30000, async () => {
    const report = await admin('GET', 'config');
    update(content, ...warnings(report),
      settingsCard('Differences between nodes', 'quorate config show --differences', [KEY, VALUE, NODES], report.settings.filter((it) => it.values.length > 1)),
      settingsCard('Common settings', 'quorate config show', [KEY, VALUE], report.settings.filter((it) => it.values.length === 1)));
  });
}
