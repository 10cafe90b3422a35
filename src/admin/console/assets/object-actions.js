// Actions on one object: downloading, sharing, and editing its tags, retention and legal hold.

import { own, session } from './api.js';
import { endpoint, keepEndpoint, s3Url, sh } from './commands.js';
import { ask, tell } from './dialog.js';
import { h } from './dom.js';
import { moment } from './format.js';
import { call, download, request } from './s3.js';
import { button, field, note, pasteable, toastError } from './widgets.js';

/**
 * @typedef {{ bucket: string, key: string, version: string | undefined }} ObjectName
 * @typedef {{ Key: string, Value: string }} Tag
 * @typedef {{ amount: string, unit: string, at: string }} ShareForm
 * @typedef {{ mode: string, until: string, bypass?: boolean, confirmed: boolean }} RetentionForm
 */

const UNITS = [{ label: 'minutes', value: '60' }, { label: 'hours', value: '3600' }, { label: 'days', value: '86400' }];
const LINK_SECONDS_MAX = 7 * 86400;
const TAGS_MAX = 10;

/** @type {(object: ObjectName, resource: string) => object} */
const target = ({ bucket, key, version }, resource) => ({ bucket, key, query: { [resource]: '', versionId: version } });
/** @type {(action: string, object: ObjectName) => string} */
const s3api = (action, { bucket, key, version }) => sh`aws s3api ${action} --bucket ${bucket} --key ${key} ${version ? ['--version-id', version] : []}`;

/** @param {ObjectName} object */
export const save = (object) => download(object).catch(toastError);

/** @param {ObjectName} object */
export async function share({ bucket, key, version }) {
  /** @param {ShareForm} form */
  const secondsOf = ({ amount, unit }) => Math.round(Number(amount) * Number(unit));
  const made = await ask({
    title: 'Share with a presigned URL', action: 'Create presigned URL',
    text: 'Anyone with the presigned URL can read this object until the URL expires. To revoke the URL earlier, rotate or delete the access key that signed it.',
    fields: [{ label: 'Expires after', name: 'amount', type: 'number', min: 0, step: 'any', value: 1, required: true },
      { label: 'Unit', name: 'unit', options: UNITS, value: '3600', help: 'The maximum is 7 days.' },
      { label: 'S3 endpoint', name: 'at', type: 'url', required: true, value: endpoint(), help: 'The address that recipients use to reach the S3 API.' }],
    line: (/** @type {ShareForm} */ form) => (version ? sh`mc share download --expire ${`${secondsOf(form)}s`} --version-id ${version} ${`quorate/${bucket}/${key}`}`
      : sh`aws --endpoint-url ${form.at} s3 presign ${s3Url(bucket, key)} --expires-in ${secondsOf(form)}`),
    run: async (/** @type {ShareForm} */ form) => {
      const seconds = secondsOf(form);
      if (seconds < 1 || seconds > LINK_SECONDS_MAX) throw new Error('a presigned URL must expire after 1 second to 7 days');
      // The signature covers the host as browsers send it: in lower case and without a default port.
      const { origin } = new URL(form.at);
      const { url } = await own('POST', 'links', { bucket, key, version, share: { endpoint: origin, seconds } });
      keepEndpoint(origin);
      return { url, until: Date.now() + seconds * 1000 };
    },
  });
  if (made) {
    tell('Presigned URL', pasteable(made.result.url), note(`The URL expires at ${moment(made.result.until)}.`,
      session.is_temporary && ' It stops working earlier if your temporary credentials expire.'));
  }
}

/** @type {(object: ObjectName, tags: Tag[]) => Promise<unknown>} */
export function editTags(object, tags) {
  const rows = h('div.stack.tight');
  const add = button('Add tag', () => addRow({ Key: '', Value: '' }).querySelector('input').focus());
  const changed = () => {
    add.disabled = rows.children.length >= TAGS_MAX;
    add.dispatchEvent(new Event('input', { bubbles: true }));
  };
  /** @param {Tag} tag */
  const addRow = ({ Key, Value }) => {
    const remove = () => {
      row.remove();
      changed();
      add.focus();
    };
    /** @type {any} */
    const row = h('div.pairs', null, field({ label: 'Key', value: Key, required: true, maxlength: 128 }), field({ label: 'Value', value: Value, maxlength: 256 }), button('Remove', remove));
    rows.append(row);
    changed();
    return row;
  };
  tags.forEach(addRow);
  const content = () => ({ TagSet: [...rows.children].map((row) => ({ Key: row.querySelectorAll('input')[0].value, Value: row.querySelectorAll('input')[1].value })) });
  return ask({
    title: 'Edit tags', action: 'Save',
    text: [note(`An object can have up to ${TAGS_MAX} tags. Lifecycle rules and policies can depend on them.`), rows, h('div', null, add)],
    line: () => (rows.children.length ? s3api('put-object-tagging', object) + sh` --tagging ${JSON.stringify(content())}` : s3api('delete-object-tagging', object)),
    run: () => (rows.children.length ? call('PUT', { ...target(object, 'tagging'), root: 'Tagging', content: content() }) : request('DELETE', target(object, 'tagging'))),
  });
}

/** @type {(object: ObjectName, headers: Headers) => Promise<unknown>} */
export function editRetention(object, headers) {
  const stored = headers.get('x-amz-object-lock-retain-until-date');
  const active = stored && new Date(stored) > new Date() ? headers.get('x-amz-object-lock-mode') : null;
  const shown = moment(active ? stored : Date.now() + 86_400_000).replace(' ', 'T');
  /** @param {RetentionForm} form */
  const content = ({ mode, until }) => {
    // The field has no milliseconds, so sending an unchanged date from it could shorten the period.
    const isUnchanged = active && new Date(until).getTime() === new Date(shown).getTime();
    return mode ? { Mode: mode, RetainUntilDate: isUnchanged ? stored : new Date(until).toJSON() } : {};
  };
  const modes = active === 'COMPLIANCE' ? [active] : ['GOVERNANCE', 'COMPLIANCE', ...(active ? [{ value: '', label: 'none (remove the retention)' }] : [])];
  return ask({
    title: 'Edit retention', action: 'Save',
    text: 'This version cannot be deleted until the retention period ends. In COMPLIANCE mode, no user or operator can shorten or remove the period.',
    fields: [{ label: 'Retention mode', name: 'mode', options: modes, value: active },
      { label: 'Retain until', name: 'until', type: 'datetime-local', step: 1, value: shown, required: true, help: 'The time is in your time zone.' },
      active === 'GOVERNANCE' && { label: 'Bypass governance mode, to shorten or remove the retention', name: 'bypass', type: 'checkbox' },
      { label: 'I understand that COMPLIANCE mode cannot be undone', name: 'confirmed', type: 'checkbox', 'data-for': 'compliance' }],
    line: (/** @type {RetentionForm} */ form) => s3api('put-object-retention', object) + sh` --retention ${JSON.stringify(content(form))} ${[form.bypass && '--bypass-governance-retention']}`,
    run: (/** @type {RetentionForm} */ form) => {
      if (form.mode === 'COMPLIANCE' && !form.confirmed) throw new Error('select the checkbox to confirm COMPLIANCE mode');
      const bypass = form.bypass ? { 'x-amz-bypass-governance-retention': 'true' } : {};
      return call('PUT', { ...target(object, 'retention'), root: 'Retention', content: content(form), headers: bypass });
    },
  });
}

/** @type {(object: ObjectName, headers: Headers) => Promise<unknown>} */
export function editLegalHold(object, headers) {
  const isHeld = headers.get('x-amz-object-lock-legal-hold') === 'ON';
  const status = isHeld ? 'OFF' : 'ON';
  return ask({
    title: 'Legal hold', action: isHeld ? 'Remove legal hold' : 'Place legal hold', isDangerous: isHeld,
    text: isHeld ? 'Without the legal hold, this version can be deleted unless a retention period protects it.' : 'This version cannot be deleted until the legal hold is removed.',
    line: () => `${s3api('put-object-legal-hold', object)} --legal-hold Status=${status}`,
    run: () => call('PUT', { ...target(object, 'legal-hold'), root: 'LegalHold', content: { Status: status } }),
  });
}
