// Edits a key's value, with a live diff, conflict detection and undo.

import { applyOperation, decodeText, deleteOperation, encodeText, setOperation } from '../api/kv.js';
import { writePermission } from '../api/permissions.js';
import { byId, html, inputValue } from '../dom.js';
import { keyUrl, navigate, pageUrl, renderImmediately, scheduleRender } from '../router.js';
import { disabledReason, reportWrite, writeButton } from './controls.js';

/** @import { KeyEntry } from '../api/types.js' */

/**
 * @typedef {object} Draft
 * @property {string} key
 * @property {string} text
 * @property {KeyEntry} [original] The version that saving replaces.
 * @property {boolean} [isNew]
 */

/**
 * The edit in progress. An edit of an existing key survives navigation.
 * @type {Draft | null}
 */
let activeDraft = null;
let saving = false;

/**
 * Starts or discards the draft of a new key to match the URL, and returns the active draft.
 * @param {string | null} newKey The query parameter `new`.
 */
export function syncDraft(newKey) {
  if (newKey !== null && !activeDraft?.isNew) {
    activeDraft = { key: newKey, text: '', isNew: true };
  } else if (newKey === null && activeDraft?.isNew) {
    activeDraft = null;
  }
  return activeDraft;
}

/**
 * @param {KeyEntry} entry
 * @param {string} text Its decoded value.
 */
export function startEditing(entry, text) {
  activeDraft = { key: entry.Key, text, original: entry };
  renderImmediately();
  const textarea = /** @type {HTMLTextAreaElement} */ (byId('draft'));
  textarea.focus();
  textarea.selectionStart = text.length;
}

/**
 * @param {Draft} draft
 * @param {KeyEntry | undefined} stored The key's latest version.
 */
export function keyEditor(draft, stored) {
  const originalText = decodeText(draft.original?.Value) ?? '';
  const hasConflict = !saving && stored?.ModifyIndex !== draft.original?.ModifyIndex;
  const permission = writePermission('key', draft.key);
  const canSave = permission.allowed && !hasConflict && draft.key !== '';

  /** @param {Event} event */
  const input = (event) => {
    // A textarea normalizes line endings, so restore those of the original.
    draft.text = inputValue(event).replaceAll('\n', originalText.includes('\r') ? '\r\n' : '\n');
    scheduleRender();
  };
  /** @param {KeyboardEvent} event */
  const keydown = (event) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey) && canSave) {
      save();
    } else if (event.key === 'Escape' && draft.text === originalText) {
      cancel();
    }
  };

  return [
    hasConflict && conflictNote(draft, stored),
    stored?.Session && html('p.note', 'This key is locked by a session. Its holder may rely on the value.'),
    html('textarea', { id: 'draft', label: 'Value', spellcheck: 'false', input, keydown }, draft.text),
    lineDiff(originalText, draft.text),
    html(
      'div.bar',
      writeButton({ ...permission, allowed: canSave }, 'Save', { class: 'main', click: save }),
      html('button', { click: cancel }, 'Cancel'),
      disabledReason(permission),
    ),
  ];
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
  const removed = before.split('\n');
  const added = after.split('\n');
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

async function save() {
  if (saving || !activeDraft) {
    return;
  }
  const { key, text, original } = activeDraft;
  const entry = { Key: key, Value: encodeText(text), Flags: original?.Flags };
  saving = true;
  const response = await applyOperation(setOperation(entry, original?.ModifyIndex));
  saving = false;
  const saved = response.json?.Results?.[0].KV;
  reportWrite(response, 'Saved.', saved && (() => undoSave(saved, original)));
  if (response.ok) {
    activeDraft = null;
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

function cancel() {
  if (activeDraft?.isNew) {
    navigate(pageUrl('keys'));
  }
  activeDraft = null;
  scheduleRender();
}
