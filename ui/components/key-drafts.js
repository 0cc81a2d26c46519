// Unsaved edits of keys. They survive navigation within the UI, and the browser asks before it unloads them.

import { decodeText } from '../api/kv.js';
import { html } from '../dom.js';
import { textLink } from './elements.js';

/** @import { KeyEntry } from '../api/types.js' */

/**
 * @typedef {object} Draft
 * @property {string} url Of the view that edits it.
 * @property {string} key
 * @property {string} text
 * @property {KeyEntry} [original] The version that saving replaces.
 * @property {string} [prefix] The name that a new key began with. Absent for an existing key.
 * @property {boolean} [saving]
 */

/** @type {Map<string, Draft>} By URL. */
export const drafts = new Map();

addEventListener('beforeunload', (event) => {
  if (modifiedDrafts().length > 0) {
    event.preventDefault();
  }
});

/** @param {Draft} draft */
export function isModified({ key, text, original, prefix = key }) {
  return key !== prefix || text !== decodeText(original?.Value);
}

/**
 * Returns the draft of a view, and closes the other editors in which nothing was typed.
 * @param {string} url
 */
export function selectDraft(url) {
  for (const draft of drafts.values()) {
    if (draft.url !== url && !isModified(draft)) {
      drafts.delete(draft.url);
    }
  }
  return drafts.get(url);
}

/** @param {Draft | undefined} shown */
export function otherDraftsNote(shown) {
  const links = [...drafts.values()]
    .filter((draft) => draft !== shown)
    .map((draft, index) => [index > 0 && ', ', textLink(draft.url, draft.key || 'a new key')]);
  return links.length > 0 && html('p.note', 'Not saved yet: ', links);
}

function modifiedDrafts() {
  return [...drafts.values()].filter(isModified);
}

/** Returns false if the user wants to keep them. */
export function discardDrafts() {
  if (modifiedDrafts().length > 0 && !confirm('Discard the unsaved changes to keys?')) {
    return false;
  }
  drafts.clear();
  return true;
}

/** For copying, when they can no longer be saved. */
export function draftTexts() {
  return modifiedDrafts().map(({ key, text }) => [html('h2', `Not saved: ${key || 'a new key'}`), html('pre', text)]);
}
