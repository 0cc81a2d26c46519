// The form that creates, edits or deletes an intention.

import {
  deleteIntention,
  erasesSiblings,
  fetchIntention,
  hasSiblings,
  isSavedById,
  saveIntention,
} from '../api/mesh.js';
import { livePermission, writePermission } from '../api/permissions.js';
import { isEqual } from '../diff.js';
import { html } from '../dom.js';
import { closeDraft, openDraft, rebase } from '../drafts.js';
import { mergeValues, mergeWhole } from '../merge.js';
import { InputError, isBlank, parseName, splitNames } from '../parse.js';
import { navigate, pageUrl } from '../router.js';
import { allInstances } from '../store.js';
import { describeConditions } from './conditions.js';
import { formField, planButton, reportWrite } from './controls.js';
import { boundInput, boundSelect, editorForm, rowButton } from './editor.js';
import { mutedParagraph, mutedText } from './elements.js';
import { JWT_NOTE, requiresJwt } from './intention-table.js';

/** @import { HttpPermission, Intention } from '../api/types.js' */
/** @import { Draft } from '../drafts.js' */
/** @import { Merger } from '../merge.js' */
/** @import { Plan } from './controls.js' */
/** @import { Editor } from './editor.js' */

/** @typedef {'PathPrefix' | 'PathExact' | 'PathRegex'} PathField */

/**
 * @typedef {object} Row
 * @property {HttpPermission} original Saving keeps what the form lacks: conditions on headers, and JWTs.
 * @property {string} action
 * @property {string} pathField
 * @property {string} path
 * @property {string} methods
 */

/** @typedef {{action: string, rows: Row[]}} Decision The rows count only with the action `BY_REQUEST`. */
/** @typedef {{source: string, destination: string, description: string, decision: Decision}} Fields */

const BY_REQUEST = 'permissions';
const ACTIONS = { allow: 'Allow', deny: 'Deny' };
/** @type {Record<PathField, string>} */
const PATH_FIELDS = { PathPrefix: 'Path begins with', PathExact: 'Path is', PathRegex: 'Path matches' };
const ANY_PATH = 'any path';
const ANY_METHOD = 'any method';
const ERASURE =
  'Until the upgrade is finished, this erases the IDs and the metadata of all intentions of this destination.';

/** @type {Editor<Intention, Fields>} */
const EDITOR = {
  noun: 'intention',
  cancelUrl: pageUrl('intentions'),
  toStored,
  read: fetchIntention,
  warn: describeLoss,
  write: saveIntention,
  urlOf: () => pageUrl('intentions'),
  mergers: {
    decision: mergeDecisions,
  },
  describeItem: (item) => {
    if (item?.rows) {
      return describeDecision(item);
    }
    return item?.pathField ? describeRow(item) : JSON.stringify(item);
  },
  describe: ({ source, destination, description, decision }) => ({
    Services: source && `${source} → ${destination}`,
    Description: description,
    Decision: source && describeDecision(decision),
  }),
};

/**
 * @param {Intention | undefined} stored Absent for a new intention, and for one that can no longer be read.
 * @param {{isNew: boolean, destination: string}} options `destination` is that of a new intention.
 */
export function intentionEditor(stored, { isNew, destination }) {
  const draft = openDraft(
    (fields) => `intention ${fields.source} → ${fields.destination}`,
    (intention) => toFields(intention ?? { SourceName: '', DestinationName: destination }),
    stored,
  );
  const { fields, original } = draft;
  // Until a new intention has its destination, only the request can tell whether the token may write it.
  const permission = isNew ? livePermission() : writePermission('intention', fields.destination);

  const name = { required: true, readonly: !isNew, list: 'service-names' };
  const names = html(
    'div',
    // What was found under other names does not apply to these.
    { input: () => rebase(draft, undefined) },
    formField('Source: one service, or * for all', boundInput(fields, 'source', 'Source', name)),
    formField('Destination: one service, or * for all', boundInput(fields, 'destination', 'Destination', name)),
  );
  const suggestions = ['*', ...serviceNames()].map((value) => html('option', { value }));
  const decision = boundSelect(fields.decision, 'action', 'Decision', {
    ...ACTIONS,
    [BY_REQUEST]: 'By request (HTTP)',
  });
  return editorForm(EDITOR, draft, {
    permission,
    fields: [
      names,
      html('datalist', { id: 'service-names' }, suggestions),
      formField('Description', boundInput(fields, 'description', 'Description')),
      formField('Decision', decision),
      requiresJwt(original) && html('p.note', `Whatever you choose, this intention denies: ${JWT_NOTE}.`),
      fields.decision.action === BY_REQUEST && permissionEditor(fields.decision.rows),
    ],
    actions: original && planButton(permission, { label: 'Delete', plan: () => planDeletion(draft, original) }),
  });
}

function serviceNames() {
  return [...new Set(allInstances().map((instance) => instance.Service))];
}

/** @param {Row[]} rows */
function permissionEditor(rows) {
  const add = rowButton('Add permission', () => rows.push(toRow({ Action: 'allow' })));
  return html(
    'fieldset',
    html('legend', 'Permissions'),
    mutedParagraph('The first that matches a request decides. The default decides about all others.'),
    html('div', rows.map(rowEditor)),
    html('div.bar', add),
  );
}

/**
 * @param {Row} row
 * @param {number} position
 * @param {Row[]} rows
 */
function rowEditor(row, position, rows) {
  const headers = describeConditions({ Header: row.original.HTTP?.Header });
  return html(
    'div.grant.wrapping',
    boundSelect(row, 'action', 'Action', ACTIONS),
    boundSelect(row, 'pathField', 'Comparison of the path', PATH_FIELDS),
    boundInput(row, 'path', 'Path', { placeholder: ANY_PATH }),
    boundInput(row, 'methods', 'Methods', { placeholder: ANY_METHOD }),
    rowButton('Move up', () => rows.splice(position - 1, 2, row, rows[position - 1]), { disabled: !position }),
    rowButton('Remove', () => rows.splice(position, 1)),
    headers && mutedText(`and ${headers}`),
    requiresJwt(row.original) && mutedText(`Denies: ${JWT_NOTE}.`),
  );
}

/**
 * @param {Intention} intention
 * @returns {Fields}
 */
function toFields(intention) {
  const rows = intention.Permissions?.map(toRow) ?? [];
  return {
    source: intention.SourceName,
    destination: intention.DestinationName,
    description: intention.Description ?? '',
    decision: { action: rows.length ? BY_REQUEST : (intention.Action ?? 'allow'), rows },
  };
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
  // A merge knows a row by its first field.
  return { path, pathField, methods, action: original.Action, original };
}

/**
 * Allow and Deny discard the other side's rows, so only two lists of rows merge by parts.
 * @type {Merger<Decision>}
 */
function mergeDecisions(versions, choose, place) {
  if (versions.slice(1).some(({ action }) => action !== BY_REQUEST)) {
    return mergeWhole(versions, choose, place);
  }
  const lists = versions.map(({ rows }) => rows);
  return { action: BY_REQUEST, rows: mergeValues([lists[0], lists[1], lists[2]], choose, 'permissions') };
}

/** @param {Decision} decision */
function describeDecision({ action, rows }) {
  return action === BY_REQUEST ? rows.map(describeRow).join('\n') : action;
}

/** @param {Row} row */
function describeRow({ original, action, pathField, path, methods }) {
  const conditions = {
    [pathField]: isBlank(path, ANY_PATH) ? '' : path,
    Header: original.HTTP?.Header,
    Methods: parseMethods(methods),
  };
  return `${action} ${describeConditions(conditions) || 'all requests'}`;
}

/** @param {string} text */
function parseMethods(text) {
  return isBlank(text, ANY_METHOD) ? undefined : splitNames(text.toUpperCase());
}

/**
 * @param {Draft<Intention, Fields>} draft
 * @returns {Intention}
 */
function toStored({ original, deleted, fields }) {
  const { action, rows } = fields.decision;
  const isByRequest = action === BY_REQUEST;
  if (isByRequest && !rows.length) {
    throw new InputError('Add a permission, or choose another decision.');
  }
  return {
    ...(original ?? { Meta: deleted?.Meta, JWT: deleted?.JWT }),
    SourceName: (original ?? deleted)?.SourceName ?? parseName(fields.source, serviceNames()),
    DestinationName: (original ?? deleted)?.DestinationName ?? parseName(fields.destination, serviceNames()),
    Description: fields.description,
    Action: isByRequest ? undefined : action,
    Permissions: isByRequest ? rows.map(toPermission) : undefined,
  };
}

/**
 * @param {Row} row
 * @returns {HttpPermission}
 */
function toPermission(row) {
  const { original, action, pathField } = row;
  const path = row.path === toRow(original).path ? row.path : parsePath(row);
  const conditions = {
    [pathField]: path || undefined,
    Header: original.HTTP?.Header,
    Methods: parseMethods(row.methods),
  };
  // The API refuses a permission without a condition.
  return {
    ...original,
    Action: action,
    HTTP: Object.values(conditions).some(Boolean) ? conditions : { PathPrefix: '/' },
  };
}

/**
 * The API would take a list for one path, which then matches no request.
 * @param {Row} row
 */
function parsePath({ path, pathField }) {
  const text = isBlank(path, ANY_PATH) ? '' : path.trim();
  if (pathField !== 'PathRegex' && /\s|,\//.test(text)) {
    throw new InputError(`“${path}” is not one path. Add a permission for each path.`);
  }
  return text;
}

/**
 * What the API cannot keep or bring back, or the empty string.
 * @param {Intention} intention
 */
async function describeLoss(intention) {
  if (!isSavedById(intention) && (await erasesSiblings(intention))) {
    return ERASURE;
  }
  if (intention.ID) {
    return isSavedById(intention)
      ? ''
      : 'This also erases its ID and its metadata: the API keeps none with permissions.';
  }
  const losses = [requiresJwt(intention) && 'JWT requirement', intention.Meta && !isSavedById(intention) && 'metadata'];
  const names = losses.filter(Boolean).join(' and its ');
  const isLost = names && !intention.CreateIndex && !(await hasSiblings(intention));
  return isLost ? `It returns without its ${names}. Only \`lictor config write\` can restore that.` : '';
}

/**
 * @param {Draft<Intention, Fields>} draft
 * @param {Intention} original
 * @returns {Promise<Plan>}
 */
async function planDeletion(draft, original) {
  const { json: stored, text } = await fetchIntention(original);
  if (!stored) {
    return { error: text };
  }
  const isChanged = !isEqual(toFields(stored), draft.baseline);
  const action = async () => {
    const response = await deleteIntention(stored);
    reportWrite(response, 'Intention deleted.');
    if (response.ok) {
      closeDraft(draft);
      navigate(pageUrl('intentions'));
    }
  };
  const effects = [
    isChanged && 'Another client has changed it meanwhile.',
    !stored.ID && (await erasesSiblings(stored)) && ERASURE,
  ];
  return { confirmation: 'Yes, delete this intention', effects, action };
}
