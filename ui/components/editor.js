// What all editors share: fields that are bound to a draft, the save with its conflicts, and the list of unsaved drafts.

import { invalidateQueries } from '../api/queries.js';
import { diffLines, keepLineEnds, splitLines } from '../diff.js';
import { html, inputValue } from '../dom.js';
import { closeDraft, currentDraft, editsOf, isModified, otherDrafts, rebase, reconcile } from '../drafts.js';
import { capitalize } from '../format.js';
import { InputError } from '../parse.js';
import { navigate, renderImmediately, scheduleRender } from '../router.js';
import { actionBar, button, confirmButton, inputField, showToast, writeButton } from './controls.js';
import { overflowNote, textLink } from './elements.js';

/** @import { ApiResponse } from '../api/client.js' */
/** @import { Permission } from '../api/permissions.js' */
/** @import { Attributes, Content } from '../dom.js' */
/** @import { AnyDraft, Draft } from '../drafts.js' */

/**
 * How one kind of object is saved.
 * @template Stored, Fields
 * @typedef {object} Editor
 * @property {string} noun
 * @property {string} [savedMessage] By default, it names the noun.
 * @property {string} cancelUrl
 * @property {(draft: Draft<Stored, Fields>) => Stored} toStored The original with the edits. May throw `InputError`.
 * @property {(object: Stored) => Promise<ApiResponse<Stored>>} read From the leader; status 404 if there is none.
 * @property {(object: Stored) => Promise<string>} [warn] What else a write would change.
 * @property {(object: Stored) => Promise<ApiResponse<Stored>>} write
 * @property {(object: Stored) => string} urlOf The view that follows a save.
 * @property {(saved: Stored, original: Stored | undefined) => unknown} [undo]
 * @property {(fields: Fields) => Record<string, string>} describe The fields as text, to show a conflict.
 */

const ALWAYS = { allowed: true, reason: '' };
const MAX_DIFF_LINES = 200;
const MIN_ROWS = 10;
const MAX_ROWS = 28;

/**
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 * @param {{permission: Permission, fields: Content, actions?: Content}} content
 */
export function editorForm(editor, draft, { permission, fields, actions }) {
  const canSave = permission.allowed && !draft.conflict;
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    if (canSave) {
      save(editor, draft);
    }
  };
  /** @param {KeyboardEvent} event */
  const keydown = (event) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) {
      submit(event);
    } else if (event.key === 'Escape' && !isModified(draft)) {
      cancel();
    }
  };
  /** @param {Event} event What is typed during a save would be closed with the draft. */
  const beforeinput = (event) => !draft.saving || event.preventDefault();
  const cancel = () => {
    closeDraft(draft);
    navigate(editor.cancelUrl, { replace: true });
  };

  const accept = () => save(editor, draft, draft.warning);
  return html(
    'form.editor',
    { id: draft.url, submit, keydown, beforeinput },
    html('div', fields),
    conflictNote(editor, draft),
    draft.error && html('p.note.error', { role: 'alert' }, draft.error),
    draft.warning &&
      html('p.note', { role: 'alert' }, draft.warning, ' ', writeButton(permission, 'Save anyway', { click: accept })),
    actionBar(
      permission,
      writeButton({ ...permission, allowed: canSave }, draft.saving ? 'Saving…' : 'Save', {
        type: 'submit',
        class: 'main',
      }),
      isModified(draft)
        ? confirmButton(ALWAYS, { label: 'Cancel', confirmation: 'Yes, discard my edit', action: cancel })
        : button('Cancel', cancel),
      actions,
    ),
  );
}

/**
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 * @param {string} [acceptedWarning]
 */
async function save(editor, draft, acceptedWarning) {
  if (draft.saving) {
    return;
  }
  Object.assign(draft, { saving: true, error: '', warning: '' });
  renderImmediately();
  try {
    await writeDraft(editor, draft, acceptedWarning);
  } catch (error) {
    draft.error = InputError.messageOf(error);
  } finally {
    draft.saving = false;
    invalidateQueries();
  }
}

/**
 * Only keys have a check-and-set, so this compares just before the write.
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 * @param {string | undefined} acceptedWarning
 */
async function writeDraft(editor, draft, acceptedWarning) {
  const before = await editor.read(editor.toStored(draft));
  if (!isKnown(before)) {
    draft.error = before.status ? before.text : 'The agent does not respond. Nothing was saved.';
    return;
  }
  reconcile(draft, before.json);
  if (draft.conflict) {
    return;
  }

  const { original } = draft;
  const object = editor.toStored(draft);
  if (original && !isModified(draft)) {
    finish(draft, editor.urlOf(object), `The ${editor.noun} is stored as shown.`);
    return;
  }
  const warning = await editor.warn?.(object);
  if (warning && warning !== acceptedWarning) {
    draft.warning = warning;
    return;
  }

  draft.sent = draft.toFields(object);
  let response = await editor.write(object);
  if (!response.ok) {
    // The write may have been applied although its response was lost.
    const after = await editor.read(object);
    if (!isKnown(after) || !reconcile(draft, after.json)) {
      draft.error = draft.conflict ? '' : response.text;
      return;
    }
    response = after;
  }

  const saved = response.json;
  const undo = saved && editor.undo && (() => editor.undo?.(saved, original));
  finish(draft, editor.urlOf(saved ?? object), editor.savedMessage ?? `${capitalize(editor.noun)} saved.`, undo);
}

/**
 * Whether a read has shown what is stored, which may be nothing.
 * @param {ApiResponse<unknown> | undefined} response
 */
export function isKnown(response) {
  return response?.ok || response?.status === 404;
}

/**
 * @param {AnyDraft} draft
 * @param {string} url
 * @param {string} message
 * @param {() => unknown} [undo]
 */
function finish(draft, url, message, undo) {
  const isShown = draft === currentDraft();
  closeDraft(draft);
  showToast(message, undo);
  if (isShown) {
    navigate(url, { replace: true });
  }
}

/**
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 */
function conflictNote({ noun, describe }, draft) {
  if (!draft.conflict) {
    return null;
  }
  const { stored } = draft.conflict;
  const [baseline, fields] = [draft.baseline, draft.toFields(stored)].map(describe);
  const changes = Object.entries(stored ? editsOf({ baseline, fields }) : {});
  const keep = () => {
    rebase(draft, stored);
    scheduleRender();
  };
  return html(
    'div.note',
    { role: 'alert' },
    draft.original ? `Another client has ${stored ? 'changed' : 'deleted'} this ${noun}.` : `This ${noun} exists.`,
    ' Your edit is not saved.',
    changes.map(([name, text]) => [html('p.reason', `${name}, as stored now:`), textDiff(baseline[name], text ?? '')]),
    html('p', button('Keep my edit', keep)),
  );
}

/**
 * @param {string} before
 * @param {string} after
 */
export function textDiff(before, after) {
  const [left, right] = [before, after].map((text) => (text ? splitLines(text) : []));
  const lines = diffLines(left, right).flatMap(({ removed, added }) => [
    ...removed.map((line) => ['del', `− ${line}`]),
    ...added.map((line) => ['ins', `+ ${line}`]),
  ]);
  const shown = lines.slice(0, MAX_DIFF_LINES).map(([tag, line]) => html(tag, line));
  return html('div.diff', shown, overflowNote(lines, MAX_DIFF_LINES));
}

/** Links to what is unsaved in other views. */
export function draftsNote() {
  const items = otherDrafts().map((draft) => {
    const action = () => closeDraft(draft);
    const plan = { label: 'Discard', confirmation: 'Yes, discard it', subject: draft.url, action };
    return html('span', textLink(draft.url, draft.title()), ' ', confirmButton(ALWAYS, plan));
  });
  return items.length > 0 && html('div.note.bar.drafts', 'Not saved yet: ', items);
}

/**
 * A field for one line. A text that has several gets a textarea, since an input would drop its line ends.
 * @template {string | number} Name
 * @param {Record<Name, string>} values
 * @param {Name} name
 * @param {string} label
 * @param {Attributes} attributes
 */
export function boundInput(values, name, label, attributes = {}) {
  if (/[\r\n]/.test(values[name])) {
    return boundTextarea(values, name, values[name], { label, rows: 3, ...attributes });
  }
  /** @param {Event} event */
  const input = (event) => {
    values[name] = inputValue(event);
    scheduleRender();
  };
  return inputField(label, { name, value: values[name], placeholder: null, input, ...attributes });
}

/**
 * @template {string | number} Name
 * @param {Record<Name, unknown>} values
 * @param {Name} name
 * @param {string} original Its line ends are kept.
 * @param {Attributes} attributes
 */
export function boundTextarea(values, name, original, attributes) {
  const text = String(values[name]);
  /** @param {Event} event */
  const input = (event) => {
    values[name] = keepLineEnds(original, inputValue(event));
    scheduleRender();
  };
  const rows = Math.max(MIN_ROWS, Math.min(splitLines(text).length + 1, MAX_ROWS));
  return html('textarea', { name, rows, spellcheck: 'false', input, ...attributes }, text);
}

/**
 * A button that changes the rows of a draft in place.
 * @param {string} label
 * @param {() => unknown} change
 * @param {Attributes} [attributes]
 */
export function rowButton(label, change, attributes) {
  const click = () => {
    change();
    renderImmediately();
  };
  return button(label, click, attributes);
}

/**
 * @template {string} Name
 * @param {Record<Name, string>} values
 * @param {Name} name
 * @param {string} label
 * @param {Record<string, string>} options
 */
export function boundSelect(values, name, label, options) {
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
