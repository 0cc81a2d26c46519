// The form that creates or edits a token, a policy or a role.

import { PLURALS, fetchAclObject, idOf, isBuiltIn, saveAclObject } from '../api/acl.js';
import { writePermission } from '../api/permissions.js';
import { html, inputValue } from '../dom.js';
import { capitalize, splitNames } from '../format.js';
import { RENDER_EVENT, navigate, pageUrl, scheduleRender } from '../router.js';
import { disabledReason, formField, reportWrite, writeButton } from './controls.js';
import { textLink } from './elements.js';
import { fromGrantRows, grantEditor, toGrantRows } from './grants.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject } from '../api/types.js' */
/** @import { Attributes } from '../dom.js' */
/** @import { GrantRow } from './grants.js' */

/**
 * @typedef {object} Draft
 * @property {string} url
 * @property {AclKind} kind
 * @property {AclObject} object A copy of the whole original, so that saving keeps the fields that the form lacks.
 * @property {GrantRow[]} rows
 * @property {string} error
 * @property {boolean} saving
 */

const RULES_EXAMPLE = 'service_prefix "" {\n  policy = "read"\n}';

/** @type {Draft | null} */
let activeDraft = null;

// Leaving the editor discards the draft.
addEventListener(RENDER_EVENT, () => {
  if (activeDraft?.url !== location.href) {
    activeDraft = null;
  }
});

/**
 * @param {AclKind} kind
 * @param {AclObject} original Empty for a new object.
 */
export function aclEditor(kind, original) {
  if (activeDraft?.url !== location.href) {
    const object = { ...original };
    activeDraft = { url: location.href, kind, object, rows: toGrantRows(object), error: '', saving: false };
  }
  const draft = activeDraft;
  const id = idOf(draft.object);
  const permission = writePermission('acl');
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    save(draft);
  };
  return html(
    'form.editor',
    { id: `editor-${kind}-${id}`, submit },
    kind !== 'token' && textField(draft, 'Name', 'Name', { required: true }),
    textField(draft, 'Description', 'Description'),
    kind === 'token' && !id && textField(draft, 'ExpirationTTL', 'Expires after', { placeholder: 'never, or 24h' }),
    kind === 'policy' ? policyFields(draft) : grantEditor(kind, draft.rows),
    draft.error && html('p.note.error', { role: 'alert' }, draft.error),
    html(
      'div.bar',
      writeButton(permission, 'Save', { type: 'submit', class: 'main' }),
      textLink(id ? pageUrl('access', kind, id) : pageUrl('access', PLURALS[kind]), 'Cancel'),
      disabledReason(permission),
    ),
  );
}

/**
 * @param {Draft} draft
 * @param {'Name' | 'Description' | 'ExpirationTTL'} name
 * @param {string} label
 * @param {Attributes} attributes
 */
function textField({ object }, name, label, attributes = {}) {
  /** @param {Event} event */
  const input = (event) => {
    object[name] = inputValue(event) || undefined;
  };
  return formField(label, html('input', { name, value: object[name], autocomplete: 'off', input, ...attributes }));
}

/** @param {Draft} draft */
function policyFields({ object }) {
  const readonly = isBuiltIn(object);
  /** @param {Event} event */
  const setRules = (event) => {
    object.Rules = inputValue(event);
  };
  /** @param {Event} event */
  const setDatacenters = (event) => {
    object.Datacenters = splitNames(inputValue(event));
  };
  const rules = { name: 'Rules', rows: 14, spellcheck: 'false', placeholder: RULES_EXAMPLE, readonly, input: setRules };
  const datacenters = { name: 'Datacenters', value: object.Datacenters?.join(', '), readonly, input: setDatacenters };
  return [
    formField(readonly ? 'Rules (built in, read-only)' : 'Rules (HCL or JSON)', html('textarea', rules, object.Rules)),
    formField('Datacenters', html('input', { ...datacenters, placeholder: 'all', autocomplete: 'off' })),
  ];
}

/** @param {Draft} draft */
async function save(draft) {
  if (draft.saving) {
    return;
  }
  draft.saving = true;
  draft.error = (await findConflict(draft)) || (await write(draft));
  draft.saving = false;
  scheduleRender();
}

/**
 * The ACL API has no check-and-set, so this compares just before the write.
 * @param {Draft} draft
 * @returns The error, or the empty string.
 */
async function findConflict({ kind, object }) {
  if (!idOf(object)) {
    return '';
  }
  const { json: stored, text } = await fetchAclObject(kind, idOf(object));
  if (!stored) {
    return text;
  }
  if (stored.ModifyIndex === object.ModifyIndex) {
    return '';
  }
  return `Another client has changed this ${kind} since you opened it. Cancel to see that change, and edit it again.`;
}

/**
 * @param {Draft} draft
 * @returns The error, or the empty string.
 */
async function write({ kind, object, rows }) {
  const response = await saveAclObject(kind, kind === 'policy' ? object : { ...object, ...fromGrantRows(kind, rows) });
  if (!response.ok || !response.json) {
    return response.text;
  }
  reportWrite(response, `${capitalize(kind)} saved.`);
  navigate(pageUrl('access', kind, idOf(response.json)), { replace: true });
  return '';
}
