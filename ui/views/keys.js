// The key/value store: one folder beside the selected key.

import {
  applyToEach,
  decodeBytes,
  decodeText,
  deleteOperation,
  fetchFolder,
  parentFolder,
  queryEntry,
  queryFolder,
  setOperation,
} from '../api/kv.js';
import { writePermission } from '../api/permissions.js';
import { queryChanges, querySession } from '../api/queries.js';
import {
  confirmButton,
  copyToClipboard,
  disabledReason,
  reportWrite,
  searchField,
  searchText,
  writeButton,
} from '../components/controls.js';
import {
  breadcrumbs,
  elapsedTime,
  loadingPlaceholder,
  mutedParagraph,
  resourceLink,
  textLink,
} from '../components/elements.js';
import { drafts, otherDraftsNote, selectDraft } from '../components/key-drafts.js';
import { keyEditor, startEditing } from '../components/key-editor.js';
import { keyList } from '../components/key-list.js';
import { endSessionButton } from '../components/sessions.js';
import { tokenForm } from '../components/sign-in.js';
import { html } from '../dom.js';
import { pluralize } from '../format.js';
import { currentPath, currentQuery, keyUrl, pageUrl, withQuery } from '../router.js';
import { agent } from '../store.js';

/** @import { KeyEntry } from '../api/types.js' */

export function keysView() {
  const prefix = currentQuery().get('new');
  const isNew = prefix !== null;
  // Empty segments and a trailing slash are part of a key, so it is read from the raw path.
  const path = prefix ?? decodeURIComponent(currentPath().slice('keys/'.length));
  const folder = path.slice(0, path.lastIndexOf('/') + 1);
  const url = isNew ? newKeyUrl(prefix) : keyUrl(path);
  if (isNew && !drafts.has(url)) {
    drafts.set(url, { url, key: prefix, text: '', prefix });
  }
  const draft = selectDraft(url);
  const names = queryFolder(folder)?.json ?? [];
  const isFolder = !draft && path === folder;
  // A folder can be a key itself.
  const isKey = !isFolder || names.includes(folder);
  return [
    (isNew || path) && folderTrail(isNew ? folder : parentFolder(path)),
    html('h1', isNew ? 'New key' : path.slice(parentFolder(path).length) || 'Keys'),
    otherDraftsNote(draft),
    html(
      isFolder ? 'div.keys' : 'div.keys.chosen',
      html(
        'section',
        searchField('Search names, also in subfolders'),
        html('p.names', textLink(newKeyUrl(folder), 'New key'), textLink(pageUrl('sessions'), 'Sessions')),
        keyList(folder, path),
        isFolder && folder && names.length > 0 && !searchText() && folderDeletion(folder, names),
      ),
      html('section', draft ? keyEditor(draft) : isKey && keyPane(path)),
    ),
  ];
}

/** @param {string} folder */
function newKeyUrl(folder) {
  return withQuery(pageUrl('keys'), `new=${encodeURIComponent(folder)}`);
}

/** @param {string} folder */
function folderTrail(folder) {
  const segments = folder.split('/').slice(0, -1);
  /** @type {[string, string][]} */
  const links = segments.map((name, index) => [
    keyUrl(`${segments.slice(0, index + 1).join('/')}/`),
    name || '(empty)',
  ]);
  return breadcrumbs([pageUrl('keys'), 'Keys'], ...links);
}

/** @param {string} key */
function keyPane(key) {
  const response = queryEntry(key);
  if (!response) {
    return loadingPlaceholder();
  }
  if (response.json?.[0]) {
    return keyDetails(response.json[0]);
  }
  const asFolder = !key.endsWith('/') && html('p.names', textLink(keyUrl(`${key}/`), `Open the folder ${key}/`));
  if (response.status === 404) {
    return [mutedParagraph('This key does not exist.'), asFolder];
  }
  return [html('p.note', 'This key cannot be read. ', response.text), asFolder, agent.aclEnabled && tokenForm()];
}

/** @param {KeyEntry} entry */
function keyDetails(entry) {
  const text = decodeText(entry.Value);
  const permission = writePermission('key', entry.Key);
  const changedAt = queryChanges({ kind: 'key', limit: 1, about: entry.Key })?.[0]?.Time;
  return [
    entry.Key.endsWith('/') && html('h2', 'This folder is also a key'),
    mutedParagraph(changedAt ? ['Changed ', elapsedTime(changedAt), ' ago'] : `Changed at index ${entry.ModifyIndex}`),
    entry.Session && lockNote(entry.Session),
    text === null ? mutedParagraph(`${decodeBytes(entry.Value).length} bytes of binary data`) : html('pre.value', text),
    html(
      'div.bar',
      text !== null && [
        writeButton(permission, 'Edit', { id: 'edit', click: () => startEditing(entry, text) }),
        html('button', { click: () => copyToClipboard(text) }, 'Copy'),
      ],
      confirmButton(permission, {
        label: 'Delete',
        confirmation: 'Yes, delete it',
        action: () => deleteEntries([entry]),
      }),
      disabledReason(permission),
    ),
  ];
}

/** @param {string} sessionId */
function lockNote(sessionId) {
  const session = querySession(sessionId)?.[0];
  const holder = html(
    'span',
    `Locked by the session ${session?.Name || sessionId}`,
    session && [' on ', resourceLink('nodes', session.Node)],
  );
  return html('div.note.bar', holder, session && endSessionButton(session));
}

/**
 * @param {string} folder
 * @param {string[]} names Its keys and subfolders.
 */
function folderDeletion(folder, names) {
  const permission = writePermission('key', folder);
  const contents = Map.groupBy(names, (name) => (name !== folder && name.endsWith('/') ? 'whole folder' : 'key'));
  const counts = Array.from(contents, ([kind, members]) => pluralize(members.length, kind));
  const confirmation = `Yes, delete ${counts.join(' and ')}`;
  return html(
    'div.bar',
    confirmButton(permission, { label: 'Delete all', confirmation, action: () => deleteFolder(folder) }),
    disabledReason(permission),
  );
}

/**
 * Deletes only the entries that it has read, so that undo can restore all of them.
 * @param {string} folder
 */
async function deleteFolder(folder) {
  const response = await fetchFolder(folder);
  if (response.ok && response.json) {
    await deleteEntries(response.json);
  } else {
    reportWrite({ ok: false, text: response.text || 'This folder no longer exists.' }, '');
  }
}

/** @param {KeyEntry[]} entries */
async function deleteEntries(entries) {
  const { applied, error } = await applyToEach(entries, deleteOperation);
  const text = `${applied.length} of ${pluralize(entries.length, 'key')} deleted. ${error}`;
  reportWrite({ ok: applied.length > 0, text }, text, () => restoreEntries(applied));
}

/** @param {KeyEntry[]} entries */
async function restoreEntries(entries) {
  const { applied, error } = await applyToEach(entries, setOperation);
  const text = `${applied.length} of ${pluralize(entries.length, 'key')} restored. ${error}`;
  reportWrite({ ok: !error, text }, text);
}
