// Edits a key's value, with a live diff, conflict detection and undo.

import {
  applyOperation,
  decodeText,
  deleteOperation,
  encodeText,
  forgetEntry,
  queryEntry,
  setOperation,
} from '../api/kv.js';
import { writePermission } from '../api/permissions.js';
import { byId, html, inputValue } from '../dom.js';
import { keyUrl, navigate, renderImmediately, scheduleRender } from '../router.js';
import { confirmButton, disabledReason, inputField, reportWrite, writeButton } from './controls.js';
import { drafts, isModified } from './key-drafts.js';

/** @import { KeyEntry } from '../api/types.js' */
/** @import { Draft } from './key-drafts.js' */

/**
 * @param {KeyEntry} entry
 * @param {string} text Its decoded value.
 */
export function startEditing(entry, text) {
  const url = keyUrl(entry.Key);
  drafts.set(url, { url, key: entry.Key, text, original: entry });
  renderImmediately();
  const textarea = /** @type {HTMLTextAreaElement} */ (byId('draft'));
  textarea.focus();
  textarea.selectionStart = text.length;
}

/** @param {Draft} draft */
export function keyEditor(draft) {
  const key = keyOf(draft);
  const response = key ? queryEntry(key) : undefined;
  const stored = response?.json?.[0];
  const isKnown = response?.ok || response?.status === 404;
  const originalText = decodeText(draft.original?.Value) ?? '';
  const hasConflict = isKnown && !draft.saving && stored?.ModifyIndex !== draft.original?.ModifyIndex;
  const permission = writePermission('key', key);
  const canSave = permission.allowed && !hasConflict && key !== '';

  /** @param {Event} event */
  const input = (event) => {
    // A textarea normalizes line endings, so restore those of the original.
    draft.text = inputValue(event).replaceAll('\n', originalText.includes('\r') ? '\r\n' : '\n');
    scheduleRender();
  };
  /** @param {KeyboardEvent} event */
  const keydown = (event) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey) && canSave) {
      save(draft);
    } else if (event.key === 'Escape' && !isModified(draft)) {
      discard(draft);
    }
  };

  // The ID keeps the fields of one draft, with their typed text, from being reused for another.
  return html(
    'div',
    { id: draft.url },
    draft.prefix !== undefined && nameField(draft),
    key && key !== draft.key && html('p.note', `It is saved as ${key}, without the leading slash.`),
    hasConflict && conflictNote(draft, stored),
    stored?.Session && html('p.note', 'This key is locked by a session. Its holder may rely on the value.'),
    html(
      'textarea',
      { id: 'draft', label: 'Value', spellcheck: 'false', readonly: draft.saving, input, keydown },
      draft.text,
    ),
    lineDiff(originalText, draft.text),
    html(
      'div.bar',
      writeButton({ ...permission, allowed: canSave }, 'Save', { class: 'main', click: () => save(draft) }),
      cancelButton(draft),
      disabledReason(permission),
    ),
  );
}

/**
 * The command line and `/v1/kv` drop a leading slash, so they could not read a new key that has one.
 * @param {Draft} draft
 */
function keyOf({ key, prefix }) {
  return prefix === undefined ? key : key.replace(/^\/+/, '');
}

/** @param {Draft} draft */
function nameField(draft) {
  /** @param {Event} event */
  const input = (event) => {
    draft.key = inputValue(event);
    // The consent to overwrite one key does not apply to another.
    draft.original = undefined;
    scheduleRender();
  };
  return inputField('Key', { class: 'key-name', placeholder: 'folder/name', value: draft.key, input });
}

/** @param {Draft} draft */
function cancelButton(draft) {
  const action = () => discard(draft);
  if (!isModified(draft)) {
    return html('button', { click: action }, 'Cancel');
  }
  return confirmButton(
    { allowed: true, reason: '' },
    { label: 'Cancel', confirmation: 'Yes, discard my edit', action },
  );
}

/**
 * @param {Draft} draft
 * @param {KeyEntry | undefined} stored
 */
function conflictNote(draft, stored) {
  const rebase = () => {
    draft.original = stored;
    scheduleRender();
  };
  return html(
    'div.note',
    { role: 'alert' },
    'Another client has ',
    html('span', stored ? ['written ', html('code', decodeText(stored.Value))] : 'deleted this key'),
    '. Your edit is not saved. ',
    html('button', { click: rebase }, 'Keep my edit'),
  );
}

/**
 * Shows the lines between the common prefix and the common suffix.
 * @param {string} before
 * @param {string} after
 */
function lineDiff(before, after) {
  const removed = before ? before.split('\n') : [];
  const added = after ? after.split('\n') : [];
  while (removed.length && removed[0] === added[0]) {
    removed.shift();
    added.shift();
  }
  while (removed.length && removed.at(-1) === added.at(-1)) {
    removed.pop();
    added.pop();
  }
  return html(
    'div.diff',
    removed.map((line) => html('del', `− ${line}`)),
    added.map((line) => html('ins', `+ ${line}`)),
    isJson(before) && !isJson(after) && html('p.note', 'The value is no longer valid JSON.'),
  );
}

/** @param {string} text */
function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

/** @param {Draft} draft */
async function save(draft) {
  if (draft.saving) {
    return;
  }
  const { text, original } = draft;
  const key = keyOf(draft);
  const entry = { Key: key, Value: encodeText(text), Flags: original?.Flags };
  draft.saving = true;
  scheduleRender();
  const response = await applyOperation(setOperation(entry, original?.ModifyIndex));
  draft.saving = false;
  const saved = response.json?.Results?.[0].KV;
  reportWrite(response, 'Saved.', saved && (() => undoSave(saved, original)));
  if (response.ok) {
    drafts.delete(draft.url);
    forgetEntry(key);
    navigate(keyUrl(key));
  }
}

/**
 * @param {KeyEntry} saved
 * @param {KeyEntry | undefined} original
 */
async function undoSave(saved, original) {
  const operation = original ? setOperation(original, saved.ModifyIndex) : deleteOperation(saved);
  reportWrite(await applyOperation(operation), 'Undone.');
}

/** @param {Draft} draft */
function discard({ url, prefix }) {
  drafts.delete(url);
  if (prefix !== undefined) {
    navigate(keyUrl(prefix));
  }
  scheduleRender();
}
