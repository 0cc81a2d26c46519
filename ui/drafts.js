// What has been typed and not saved, for all editors. A draft outlasts navigation, conflicts and a change of token.
// It may hold secrets, so it is only in memory, and the browser asks before it unloads one.

import { isEqual } from './diff.js';
import { currentQuery, withQuery } from './router.js';

/** @import { Choice } from './merge.js' */

/**
 * @template Stored, Fields
 * @typedef {object} Draft
 * @property {string} url Of the view that edits it.
 * @property {() => string} title
 * @property {(stored: Stored | undefined) => Fields} toFields
 * @property {Stored | undefined} original What a save replaces.
 * @property {Stored} [deleted] The original, once another client has deleted it. A save brings back what the form lacks.
 * @property {Fields} baseline The fields of `original`.
 * @property {Fields} fields
 * @property {Fields} [sent] Those of the last write, which may have been applied without a response.
 * @property {{stored: Stored | undefined}} [conflict] What another client has put in the place of `original`.
 * @property {Map<string, Choice>} choices For what both have changed, by the conflict as JSON.
 * @property {string} [error]
 * @property {string} [warning] A side effect of saving, which the user must accept.
 * @property {boolean} [saving]
 */

/** @typedef {Draft<any, any>} AnyDraft */

/** The other parameters only filter or sort a list beside the editor. */
const EDITOR_PARAMETERS = ['dc', 'new', 'edit', 'source', 'destination'];

/** @type {Map<string, AnyDraft>} By URL. */
const drafts = new Map();

addEventListener('beforeunload', (event) => {
  if ([...drafts.values()].some(isModified)) {
    event.preventDefault();
  }
});

function currentUrl() {
  const parameters = [...currentQuery()].filter(([name]) => EDITOR_PARAMETERS.includes(name));
  return withQuery(location.pathname, new URLSearchParams(parameters));
}

export function currentDraft() {
  return drafts.get(currentUrl());
}

/** Whether something has been typed in the current view. */
export function isEditing() {
  const draft = currentDraft();
  return draft !== undefined && isModified(draft);
}

/**
 * Returns the draft of the current view, and begins it if there is none.
 * @template Stored, Fields
 * @param {(fields: Fields) => string} titleOf
 * @param {(stored: Stored | undefined) => Fields} toFields
 * @param {Stored | undefined} original
 * @returns {Draft<Stored, Fields>}
 */
export function openDraft(titleOf, toFields, original) {
  const url = currentUrl();
  /** @type {Draft<Stored, Fields>} */
  const draft = drafts.get(url) ?? {
    url,
    title: () => titleOf(draft.fields),
    toFields,
    original,
    baseline: toFields(original),
    fields: toFields(original),
    choices: new Map(),
  };
  drafts.set(url, draft);
  return draft;
}

/** @param {AnyDraft} draft */
export function closeDraft(draft) {
  drafts.delete(draft.url);
}

/** Returns the drafts of other views, after closing those in which nothing was typed. */
export function otherDrafts() {
  const others = [...drafts.values()].filter((draft) => draft !== currentDraft());
  others.filter((draft) => !isModified(draft)).forEach(closeDraft);
  return others.filter(isModified);
}

/** Returns false if the user wants to keep them. */
export function discardDrafts() {
  if ([...drafts.values()].some(isModified) && !confirm('Discard what you have not saved?')) {
    return false;
  }
  drafts.clear();
  return true;
}

/** @param {AnyDraft} draft */
export function isModified(draft) {
  return Object.keys(editsOf(draft)).length > 0;
}

/**
 * The fields that were edited. A save takes everything else from the stored object.
 * @template {Record<string, unknown>} Fields
 * @param {{baseline: Fields, fields: Fields}} draft
 */
export function editsOf({ baseline, fields }) {
  const edited = Object.entries(fields).filter(([name, value]) => !isEqual(value, baseline[name]));
  return /** @type {Partial<Fields>} */ (Object.fromEntries(edited));
}

/**
 * Makes a draft replace `stored`.
 * @param {AnyDraft} draft
 * @param {unknown} stored
 */
export function rebase(draft, stored) {
  Object.assign(draft, { original: stored, baseline: draft.toFields(stored), conflict: undefined, sent: undefined });
  draft.choices.clear();
}

/**
 * Compares a draft with what is stored now, and records a conflict if another client has changed its fields.
 * @param {AnyDraft} draft
 * @param {unknown} stored
 * @returns Whether `stored` is the draft's own last write.
 */
export function reconcile(draft, stored) {
  const fields = draft.toFields(stored);
  if (!stored === !draft.original && isEqual(fields, draft.baseline)) {
    Object.assign(draft, { original: stored, conflict: undefined });
    return false;
  }

  if (stored && isEqual(fields, draft.sent)) {
    Object.assign(draft, { original: stored, baseline: fields, conflict: undefined, sent: undefined, error: '' });
    return true;
  }

  draft.conflict = { stored };
  return false;
}
