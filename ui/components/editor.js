// What all editors share: fields that are bound to a draft, the save with its conflicts, and the list of unsaved drafts.

import { invalidateQueries } from '../api/queries.js';
import { describeLines } from '../align.js';
import { diffLines, keepLineEnds, splitLines } from '../diff.js';
import { html, inputValue } from '../dom.js';
import { closeDraft, currentDraft, editsOf, isModified, otherDrafts, rebase, reconcile } from '../drafts.js';
import { capitalize } from '../format.js';
import { mergeFields } from '../merge.js';
import { InputError } from '../parse.js';
import { navigate, renderImmediately, scheduleRender } from '../router.js';
import { actionBar, button, confirmButton, inputField, showToast, writeButton } from './controls.js';
import { shortList, textLink } from './elements.js';

/** @import { ApiResponse } from '../api/client.js' */
/** @import { Permission } from '../api/permissions.js' */
/** @import { Attributes, Content } from '../dom.js' */
/** @import { AnyDraft, Draft } from '../drafts.js' */
/** @import { Choice, Conflict, Merger } from '../merge.js' */

/**
 * How one kind of object is saved.
 * @template Stored, Fields
 * @typedef {object} Editor
 * @property {string} noun
 * @property {string} [savedMessage] By default, it names the noun.
 * @property {string} [deletionNote] What differs if a deleted object is saved again.
 * @property {Record<string, Merger<any>>} [mergers] For the fields that are texts or sets.
 * @property {(item: any) => string} [describeItem] A row of a list, to show a conflict.
 * @property {string} cancelUrl
 * @property {(draft: Draft<Stored, Fields>) => Stored} toStored The original with the edits. May throw `InputError`.
 * @property {(object: Stored) => Promise<ApiResponse<Stored>>} read From the leader; status 404 if there is none.
 * @property {(object: Stored) => Promise<string>} [warn] What else a write would change.
 * @property {(object: Stored) => Promise<ApiResponse<Stored>>} write
 * @property {(object: Stored) => string} urlOf The view that follows a save.
 * @property {(saved: Stored, original: Stored | undefined) => unknown} [undo]
 * @property {(fields: Fields) => Record<string, string>} describe The fields as text, to show changes.
 */

const ALWAYS = { allowed: true, reason: '' };
const MAX_DIFF_LINES = 200;
const MIN_ROWS = 10;
const MAX_ROWS = 28;
/** @type {Record<Choice, string>} */
const CHOICES = { mine: 'Mine', theirs: 'Theirs', both: 'Both' };

/** @type {WeakMap<AnyDraft, {input: string, merged: unknown, conflicts: Conflict[]}>} A large text merges too slowly for each render. */
const lastMerges = new WeakMap();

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
    draft.conflict ? conflictNote(editor, draft, draft.conflict.stored) : preview(editor, draft),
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
        ? confirmButton(ALWAYS, {
            label: 'Cancel',
            confirmation: 'Yes, discard my edit',
            dismissal: 'Keep editing',
            action: cancel,
          })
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
  if (isShown) {
    navigate(url, { replace: true });
  }
  showToast(message, undo);
}

/**
 * What Save will write, as its difference from what is stored.
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 */
function preview({ describe }, { baseline, fields }) {
  const changes = differences('edit', describe(baseline), describe(fields));
  return changes.length > 0 && html('div.preview', html('h2', 'Save will write'), changes);
}

/**
 * @param {AnyDraft} draft
 * @param {Conflict} conflict
 */
function choiceOf(draft, conflict) {
  return draft.choices.get(JSON.stringify(conflict)) ?? 'mine';
}

/**
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 * @param {Fields} theirs
 */
function mergeDraft(editor, draft, theirs) {
  const versions = /** @type {Record<string, unknown>[]} */ ([draft.baseline, draft.fields, theirs]);
  const input = JSON.stringify([versions, [...draft.choices]]);
  const last = lastMerges.get(draft);
  if (last?.input === input) {
    return last;
  }
  /** @type {Conflict[]} */
  const conflicts = [];
  /** @param {Conflict} conflict */
  const choose = (conflict) => {
    conflicts.push(conflict);
    return choiceOf(draft, conflict);
  };
  const merge = { input, merged: mergeFields(versions, choose, '', editor.mergers), conflicts };
  lastMerges.set(draft, merge);
  return merge;
}

/**
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Draft<Stored, Fields>} draft
 * @param {Stored | undefined} stored
 */
function conflictNote(editor, draft, stored) {
  const { noun, describe } = editor;
  const { original, baseline } = draft;
  const theirs = draft.toFields(stored);
  const { merged, conflicts } =
    stored && original ? mergeDraft(editor, draft, theirs) : { merged: draft.fields, conflicts: [] };
  const questions = conflicts.map((conflict) =>
    question(editor, conflict, choiceOf(draft, conflict), (chosen) =>
      draft.choices.set(JSON.stringify(conflict), chosen),
    ),
  );

  const keep = () => {
    Object.assign(draft, { fields: structuredClone(merged), deleted: stored ? undefined : original });
    rebase(draft, stored);
    scheduleRender();
  };
  const event = original
    ? `Another client has ${stored ? 'changed' : 'deleted'} this ${noun}.`
    : `This ${noun} exists.`;
  return html(
    'div.note',
    html('p', { role: 'alert' }, event, isModified(draft) && ' Your edit is not saved.'),
    stored ? differences('conflict', describe(baseline), describe(theirs)) : html('p', editor.deletionNote),
    html('div', questions),
    html('p', button(isModified(draft) || !stored ? 'Keep my edit' : 'Show what is stored', keep)),
  );
}

/**
 * @template Stored, Fields
 * @param {Editor<Stored, Fields>} editor
 * @param {Conflict} conflict
 * @param {Choice} selected
 * @param {(choice: Choice) => unknown} select
 */
function question({ describeItem = JSON.stringify }, { place, mine, theirs, canJoin }, selected, select) {
  /** @param {unknown[]} items */
  const textOf = (items) => items.map((item) => (typeof item === 'string' ? item : describeItem(item))).join('\n');
  const texts = { mine: textOf(mine), theirs: textOf(theirs), both: 'theirs, and then mine' };
  /** @type {Choice[]} */
  const choices = canJoin ? ['mine', 'theirs', 'both'] : ['mine', 'theirs'];
  const options = choices.map((choice) =>
    html(
      'div.option',
      rowButton(CHOICES[choice], () => select(choice), { 'aria-pressed': String(choice === selected) }),
      html('pre', texts[choice] || '(nothing)'),
    ),
  );
  return html('fieldset.question', html('legend', `You both have changed this: ${place}`), options);
}

/**
 * The lines that differ, for each field that has some.
 * @param {string} name Tells the differences in one view apart.
 * @param {Record<string, string>} baseline
 * @param {Record<string, string>} fields
 */
function differences(name, baseline, fields) {
  return Object.entries(editsOf({ baseline, fields })).map(([label, text]) => {
    const [before, after] = [baseline[label], text].map((version) => (version ? splitLines(version) : []));
    const [olds, news] = [before, after].map(describeLines);
    let shift = 0;
    const lines = diffLines(before, after).flatMap(({ start, removed, added }) => {
      // Rules and settings repeat their lines, so a line needs the head of its block.
      const { parent } = removed.length ? olds[start] : news[start + shift];
      shift += added.length - removed.length;
      return [
        ...(parent ? [['span', `  ${parent}`]] : []),
        ...removed.map((line) => ['del', `− ${line}`]),
        ...added.map((line) => ['ins', `+ ${line}`]),
      ];
    });
    const { shown, more } = shortList(`${name} ${label}`, lines, MAX_DIFF_LINES);
    return html(
      'div.diff',
      html('p.reason', label),
      shown.map(([tag, line]) => html(tag, line)),
      more,
    );
  });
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
