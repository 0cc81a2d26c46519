// The form that creates, edits or deletes an intention.

import { deleteIntention, editedFields, fetchIntentions, findIntention, saveIntention } from '../api/mesh.js';
import { livePermission, writePermission } from '../api/permissions.js';
import { html, inputValue } from '../dom.js';
import { splitNames } from '../format.js';
import { RENDER_EVENT, navigate, pageUrl, renderImmediately, scheduleRender } from '../router.js';
import { allInstances } from '../store.js';
import { describeConditions } from './conditions.js';
import { confirmButton, disabledReason, formField, inputField, reportWrite, writeButton } from './controls.js';
import { mutedParagraph, mutedText, textLink } from './elements.js';

/** @import { HttpPermission, Intention } from '../api/types.js' */
/** @import { Attributes } from '../dom.js' */

/** @typedef {'PathPrefix' | 'PathExact' | 'PathRegex'} PathField */

/**
 * @typedef {object} Row
 * @property {string} id
 * @property {HttpPermission} original Saving keeps what the form lacks: conditions on headers, and JWTs.
 * @property {string} action
 * @property {string} pathField
 * @property {string} path
 * @property {string} methods
 */

/**
 * @typedef {object} Draft
 * @property {string} url
 * @property {Intention | null} original `null` for a new intention.
 * @property {{source: string, destination: string, description: string, action: string}} fields
 * @property {Row[]} rows
 * @property {string} error
 * @property {boolean} saving
 */

const BY_REQUEST = 'permissions';
const ACTIONS = { allow: 'Allow', deny: 'Deny' };
/** @type {Record<PathField, string>} */
const PATH_FIELDS = { PathPrefix: 'Path begins with', PathExact: 'Path is', PathRegex: 'Path matches' };

/** @type {Draft | null} */
let activeDraft = null;
let rowCount = 0;

// Leaving the editor discards the draft.
addEventListener(RENDER_EVENT, () => {
  if (activeDraft?.url !== location.href) {
    activeDraft = null;
  }
});

/**
 * @param {Intention | null} original
 * @param {string} destination Of a new intention.
 */
export function intentionEditor(original, destination) {
  if (activeDraft?.url !== location.href) {
    const rows = original?.Permissions?.map(toRow) ?? [];
    const fields = {
      source: original?.SourceName ?? '',
      destination: original?.DestinationName ?? destination,
      description: original?.Description ?? '',
      action: rows.length ? BY_REQUEST : (original?.Action ?? 'allow'),
    };
    activeDraft = { url: location.href, original, fields, rows, error: '', saving: false };
  }
  const draft = activeDraft;
  // Until a new intention has its destination, only the request can tell whether the token may write it.
  const permission = original ? writePermission('intention', original.DestinationName) : livePermission();
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    write(draft, () => saveIntention(toIntention(draft)), 'Intention saved.');
  };
  const action = () => original && write(draft, () => deleteIntention(original), 'Intention deleted.');
  const name = {
    required: true,
    readonly: Boolean(original),
    list: 'service-names',
    placeholder: 'a service, or * for all',
  };
  const services = [...new Set(allInstances().map((instance) => instance.Service))];
  return html(
    'form.editor',
    { id: `editor${location.search}`, submit },
    formField('Source', boundInput(draft.fields, 'source', 'Source', name)),
    formField('Destination', boundInput(draft.fields, 'destination', 'Destination', name)),
    html(
      'datalist',
      { id: 'service-names' },
      ['*', ...services].map((value) => html('option', { value })),
    ),
    formField('Description', boundInput(draft.fields, 'description', 'Description', { placeholder: null })),
    formField(
      'Decision',
      boundSelect(draft.fields, 'action', 'Decision', { ...ACTIONS, [BY_REQUEST]: 'By request (HTTP)' }),
    ),
    draft.fields.action === BY_REQUEST && permissionEditor(draft.rows),
    draft.error && html('p.note.error', { role: 'alert' }, draft.error),
    html(
      'div.bar',
      writeButton(permission, 'Save', { type: 'submit', class: 'main' }),
      textLink(pageUrl('intentions'), 'Cancel'),
      original && confirmButton(permission, { label: 'Delete', confirmation: 'Yes, delete this intention', action }),
      disabledReason(permission),
    ),
  );
}

/**
 * @template {string} Key
 * @param {Record<Key, string>} values
 * @param {Key} name
 * @param {string} label
 * @param {Attributes} attributes
 */
function boundInput(values, name, label, attributes = {}) {
  /** @param {Event} event */
  const input = (event) => {
    values[name] = inputValue(event);
  };
  return inputField(label, { name, value: values[name], input, ...attributes });
}

/**
 * @template {string} Key
 * @param {Record<Key, string>} values
 * @param {Key} name
 * @param {string} label
 * @param {Record<string, string>} options
 */
function boundSelect(values, name, label, options) {
  /** @param {Event} event */
  const change = (event) => {
    values[name] = inputValue(event);
    renderImmediately();
  };
  const items = Object.entries(options).map(([value, text]) =>
    html('option', { value, selected: value === values[name] }, text),
  );
  return html('select', { name, label, change }, items);
}

/** @param {Row[]} rows */
function permissionEditor(rows) {
  const add = () => {
    rows.push(toRow({ Action: 'allow' }));
    renderImmediately();
  };
  return html(
    'fieldset',
    html('legend', 'Permissions'),
    mutedParagraph('The first that matches a request decides. The default policy decides about all others.'),
    html(
      'div',
      rows.map((row) => rowEditor(row, rows)),
    ),
    html('div.bar', html('button', { type: 'button', click: add }, 'Add permission')),
  );
}

/**
 * @param {Row} row
 * @param {Row[]} rows
 */
function rowEditor(row, rows) {
  const position = rows.indexOf(row);
  /** @param {Row[]} replacement Of the row and the one before it. */
  const replace = (replacement) => {
    rows.splice(Math.max(0, position - 1), position ? 2 : 1, ...replacement);
    renderImmediately();
  };
  const before = position ? [rows[position - 1]] : [];
  const headers = describeConditions({ Header: row.original.HTTP?.Header });
  return html(
    'div.grant.wrapping',
    { id: row.id },
    boundSelect(row, 'action', 'Action', ACTIONS),
    boundSelect(row, 'pathField', 'Comparison of the path', PATH_FIELDS),
    boundInput(row, 'path', 'Path', { placeholder: 'any path' }),
    boundInput(row, 'methods', 'Methods', { placeholder: 'any method, or GET, PUT' }),
    html('button', { type: 'button', disabled: !position, click: () => replace([row, ...before]) }, 'Move up'),
    html('button', { type: 'button', click: () => replace(before) }, 'Remove'),
    headers && mutedText(`and ${headers}`),
  );
}

/**
 * @param {HttpPermission} original
 * @returns {Row}
 */
function toRow(original) {
  const conditions = original.HTTP ?? {};
  const pathField =
    /** @type {PathField[]} */ (Object.keys(PATH_FIELDS)).find((field) => conditions[field]) ?? 'PathPrefix';
  const [path, methods] = [conditions[pathField] ?? '', conditions.Methods?.join(', ') ?? ''];
  return { id: `permission-${rowCount++}`, original, action: original.Action, pathField, path, methods };
}

/**
 * @param {Draft} draft
 * @returns {Intention}
 */
function toIntention({ fields, rows }) {
  /** @param {Row} row */
  const toPermission = ({ original, action, pathField, path, methods }) => ({
    ...original,
    Action: action,
    HTTP: {
      ...(path.trim() ? { [pathField]: path.trim() } : { PathPrefix: '/' }),
      Methods: splitNames(methods.toUpperCase()),
      Header: original.HTTP?.Header,
    },
  });
  return {
    SourceName: fields.source.trim(),
    DestinationName: fields.destination.trim(),
    Description: fields.description,
    ...(fields.action === BY_REQUEST ? { Permissions: rows.map(toPermission) } : { Action: fields.action }),
  };
}

/**
 * @param {Draft} draft
 * @param {() => ReturnType<typeof saveIntention>} send
 * @param {string} successMessage
 */
async function write(draft, send, successMessage) {
  if (draft.saving) {
    return;
  }
  draft.saving = true;
  draft.error = await findConflict(draft);
  const response = draft.error ? null : await send();
  draft.saving = false;
  if (response?.ok) {
    reportWrite(response, successMessage);
    navigate(pageUrl('intentions'));
  } else {
    draft.error ||= response?.text ?? '';
    scheduleRender();
  }
}

/**
 * A single intention has no check-and-set, so this compares just before the write.
 * @param {Draft} draft
 * @returns The error, or the empty string.
 */
async function findConflict(draft) {
  const { json: intentions, text } = await fetchIntentions();
  if (!intentions) {
    return text;
  }
  const { SourceName: source, DestinationName: destination } = toIntention(draft);
  const stored = findIntention(intentions, source, destination);
  if (!draft.original) {
    return stored ? 'These services have an intention already. Cancel, and edit that one.' : '';
  }
  return stored && editedFields(stored) === editedFields(draft.original)
    ? ''
    : 'Another client has changed this intention since you opened it. Cancel to see that change.';
}
