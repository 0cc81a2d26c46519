// Edits a key's value as text or replaces it by a file, with a live diff and undo.

import {
  applyOperation,
  decodeBytes,
  decodeText,
  deleteOperation,
  encodeBytes,
  encodeText,
  fetchEntry,
  forgetEntry,
  queryEntry,
  setOperation,
} from '../api/kv.js';
import { writePermission } from '../api/permissions.js';
import { html } from '../dom.js';
import { editsOf, openDraft, rebase, reconcile } from '../drafts.js';
import { pluralize } from '../format.js';
import { mergeText } from '../merge.js';
import { InputError } from '../parse.js';
import { keyUrl, renderImmediately } from '../router.js';
import { button, hideToast, reportWrite, showError, showToast, writeButton } from './controls.js';
import { boundInput, boundTextarea, editorForm, isKnown } from './editor.js';
import { mutedParagraph } from './elements.js';

/** @import { Permission } from '../api/permissions.js' */
/** @import { KeyEntry } from '../api/types.js' */
/** @import { Draft } from '../drafts.js' */
/** @import { Editor } from './editor.js' */

/** @typedef {{key: string, value: string | {base64: string}}} Fields A file or a binary value is not edited as text. */
/** @typedef {Draft<KeyEntry, Fields>} KeyDraft */

/** Far above what an agent accepts by default. Encoding more would block the tab. */
const MAX_FILE_BYTES = 16 << 20;

/** @type {WeakMap<KeyDraft, {name: string, value: Fields['value']}>} Files that would replace an edit. */
const uploads = new WeakMap();

/**
 * @param {string} path The key, or the name with which a new one begins.
 * @param {KeyEntry} [entry]
 * @returns {KeyDraft}
 */
export function openKeyDraft(path, entry) {
  /** @param {KeyEntry | undefined} stored */
  const toFields = (stored) => ({
    key: stored?.Key ?? path,
    value: decodeText(stored?.Value) ?? { base64: stored?.Value ?? '' },
  });
  return openDraft((fields) => fields.key || 'a new key', toFields, entry);
}

/** @param {KeyEntry} entry */
export function startEditing(entry) {
  openKeyDraft(entry.Key, entry);
  hideToast();
  renderImmediately();
  const textarea = document.querySelector('textarea');
  textarea?.focus();
  textarea?.setSelectionRange(textarea.textLength, textarea.textLength);
}

/**
 * @param {string} path
 * @param {boolean} isNew
 */
export function keyEditor(path, isNew) {
  const draft = openKeyDraft(path);
  // The command line and `/v1/kv` drop a leading slash, so they could not read a new key that has one.
  const key = isNew ? draft.fields.key.replace(/^\/+/, '') : path;
  const response = key ? queryEntry(key) : undefined;
  const stored = response?.json?.[0];
  if (isKnown(response) && !draft.saving && reconcile(draft, stored)) {
    showToast('Your last save was applied.');
  }

  const { fields, baseline } = draft;
  const [before, after] = [baseline, fields].map(describeValue);
  const permission = writePermission('key', key);
  const name = boundInput(fields, 'key', 'Key', { class: 'key-name', placeholder: 'folder/name' });
  return editorForm(editorOf(key, path), draft, {
    permission,
    fields: [
      // The consent to overwrite one key does not apply to another.
      isNew && html('div', { input: () => rebase(draft, undefined) }, name),
      key && key !== fields.key && html('p.note', `It is saved as ${key}, without the leading slash.`),
      stored?.Session && html('p.note', 'This key is locked by a session. Its holder may rely on the value.'),
      typeof fields.value === 'string'
        ? boundTextarea(fields, 'value', before, { id: 'draft', label: 'Value' })
        : mutedParagraph(`The value will have ${pluralize(decodeBytes(fields.value.base64).length, 'byte')}.`),
      uploadQuestion(draft),
      isJson(before) && !isJson(after) && html('p.note', 'The value is no longer valid JSON.'),
    ],
    actions: uploadButton(permission, () => draft),
  });
}

/** @param {Fields} fields */
function describeValue({ value }) {
  if (typeof value === 'string') {
    return value;
  }
  return decodeText(value.base64) ?? `(${pluralize(decodeBytes(value.base64).length, 'byte')} of binary data)`;
}

/** @param {string} text */
function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

/**
 * Puts a file into a draft, where it is shown before it is saved.
 * @param {Permission} permission
 * @param {() => KeyDraft} draftOf
 */
export function uploadButton(permission, draftOf) {
  /** @param {Event} event */
  const change = async (event) => {
    const picker = /** @type {HTMLInputElement} */ (event.target);
    const [file] = picker.files ?? [];
    picker.value = '';
    if (file?.size > MAX_FILE_BYTES) {
      showError(`${file.name} is too large for a key.`);
    } else if (file) {
      const draft = draftOf();
      const value = { base64: encodeBytes(new Uint8Array(await file.arrayBuffer())) };
      if (typeof editsOf(draft).value === 'string') {
        uploads.set(draft, { name: file.name, value });
      } else {
        draft.fields.value = value;
      }
      renderImmediately();
    }
  };
  const click = () => document.getElementById('upload')?.click();
  return [
    writeButton(permission, 'Upload', { click }),
    html('input', { id: 'upload', type: 'file', hidden: true, change }),
  ];
}

/** @param {KeyDraft} draft */
function uploadQuestion(draft) {
  const upload = uploads.get(draft);
  /** @param {Fields['value']} value */
  const decide = (value) => {
    draft.fields.value = value;
    uploads.delete(draft);
    renderImmediately();
  };
  return (
    upload &&
    html(
      'div.note',
      html('p', { role: 'alert' }, `${upload.name} would replace what you have typed.`),
      html(
        'div.bar',
        button('Yes, replace my edit', () => decide(upload.value), { class: 'danger' }),
        button('Keep editing', () => decide(draft.fields.value)),
      ),
    )
  );
}

/**
 * @param {string} key
 * @param {string} path
 * @returns {Editor<KeyEntry, Fields>}
 */
function editorOf(key, path) {
  return {
    noun: 'key',
    savedMessage: `Saved. The key ${key} has its new value.`,
    mergers: { value: mergeText },
    describeItem: (item) => (item?.base64 === undefined ? JSON.stringify(item) : describeValue({ key, value: item })),
    cancelUrl: keyUrl(path),
    toStored: ({ original, deleted, fields: { value } }) => {
      if (!key) {
        throw new InputError('Enter the name of the key.');
      }
      const base64 = typeof value === 'string' ? encodeText(value) : value.base64;
      return { Flags: deleted?.Flags ?? '0', ModifyIndex: 0, ...original, Key: key, Value: base64 };
    },
    read: () => fetchEntry(key),
    write: async (entry) => {
      const response = await applyOperation(setOperation(entry, entry.ModifyIndex));
      forgetEntry(key);
      return { ...response, json: response.json?.Results?.[0].KV };
    },
    urlOf: () => keyUrl(key),
    undo: async (saved, original) => {
      const operation = original ? setOperation(original, saved.ModifyIndex) : deleteOperation(saved);
      reportWrite(await applyOperation(operation), `Undone. The key ${key} is as it was before.`);
    },
    describe: (fields) => ({ Value: describeValue(fields) }),
  };
}
