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
  actionBar,
  button,
  copyToClipboard,
  planButton,
  reportWrite,
  searchField,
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
import { keyEditor, openKeyDraft, startEditing, uploadButton } from '../components/key-editor.js';
import { keyList } from '../components/key-list.js';
import { endSessionButton } from '../components/sessions.js';
import { tokenForm } from '../components/sign-in.js';
import { html } from '../dom.js';
import { currentDraft } from '../drafts.js';
import { listNames, pluralize } from '../format.js';
import { currentQuery, keyUrl, pageUrl, withQuery } from '../router.js';
import { searchText } from '../search.js';
import { agent } from '../store.js';

/** @import { KeyEntry } from '../api/types.js' */
/** @import { Confirmation, Plan } from '../components/controls.js' */

/** @param {string} selected A key or a folder. */
export function keysView(selected) {
  const prefix = currentQuery().get('new');
  const isNew = prefix !== null;
  const path = prefix ?? selected;
  const folder = path.slice(0, path.lastIndexOf('/') + 1);
  const hasEditor = isNew || currentDraft() !== undefined;
  const names = queryFolder(folder)?.json ?? [];
  const isFolder = !hasEditor && path === folder;
  // A folder can be a key itself.
  const isKey = !isFolder || names.includes(folder);
  return [
    (isNew || path) && folderTrail(isNew ? folder : parentFolder(path)),
    html('h1', isNew ? 'New key' : path.slice(parentFolder(path).length) || 'Keys'),
    html(
      isFolder ? 'div.keys' : 'div.keys.chosen',
      html(
        'section',
        searchField('Search names, also in subfolders'),
        html('p.names', textLink(newKeyUrl(folder), 'New key'), textLink(pageUrl('sessions'), 'Sessions')),
        keyList(folder, path),
        isFolder && folder && names.length > 0 && !searchText() && folderDeletion(folder),
      ),
      html('section', hasEditor ? keyEditor(path, isNew) : isKey && keyPane(path)),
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
    entry.Session && lockNote(entry, entry.Session),
    text === null ? mutedParagraph(`${decodeBytes(entry.Value).length} bytes of binary data`) : html('pre.value', text),
    actionBar(
      permission,
      text !== null && [
        writeButton(permission, 'Edit', { id: 'edit', click: () => startEditing(entry) }),
        button('Copy', () => copyToClipboard(text)),
      ],
      button('Download', () => download(entry)),
      uploadButton(permission, () => openKeyDraft(entry.Key, entry)),
      planButton(permission, { label: 'Delete', plan: () => planDeletion([entry], 'it') }),
    ),
  ];
}

/** @param {KeyEntry} entry */
function download(entry) {
  const href = URL.createObjectURL(new Blob([decodeBytes(entry.Value)], { type: 'application/octet-stream' }));
  /** @type {HTMLElement} */ (html('a', { href, download: entry.Key.split('/').at(-1) || 'value' })).click();
  URL.revokeObjectURL(href);
}

/**
 * @param {KeyEntry} entry
 * @param {string} sessionId
 */
function lockNote(entry, sessionId) {
  const session = querySession(sessionId)?.[0];
  const holder = html(
    'span',
    `Locked by the session ${session?.Name || sessionId}`,
    session && [' on ', resourceLink('nodes', session.Node)],
  );
  return html('div.note.bar', holder, session && endSessionButton(session, [entry]));
}

/** @param {string} folder */
function folderDeletion(folder) {
  const permission = writePermission('key', folder);
  return actionBar(permission, planButton(permission, { label: 'Delete all', plan: () => planFolderDeletion(folder) }));
}

/**
 * Covers only the entries that it has read, so that the confirmation and undo cover all that is deleted.
 * @param {string} folder
 * @returns {Promise<Plan>}
 */
async function planFolderDeletion(folder) {
  const { json: entries, text } = await fetchFolder(folder);
  if (!entries) {
    return { error: text || 'This folder no longer exists.' };
  }
  const plan = planDeletion(entries, pluralize(entries.length, 'key'));
  return { ...plan, effects: [plan.effects, `This deletes ${listNames(entries.map((entry) => entry.Key))}.`].flat() };
}

/**
 * @param {KeyEntry[]} entries
 * @param {string} description
 * @returns {Confirmation}
 */
function planDeletion(entries, description) {
  const locks = lockedKeys(entries);
  const warning = `Locked: ${listNames(locks)}. Another session can then take a lock while its holder still works. Undo restores no lock.`;
  return {
    confirmation: `Yes, delete ${description}${locks.length ? ` and break ${pluralize(locks.length, 'lock')}` : ''}`,
    effects: locks.length ? [warning] : undefined,
    action: () => deleteEntries(entries),
  };
}

/** @param {KeyEntry[]} entries */
function lockedKeys(entries) {
  return entries.filter((entry) => entry.Session).map((entry) => entry.Key);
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
  const locks = lockedKeys(applied);
  const loss = locks.length ? `, without the locks on ${listNames(locks)}` : '';
  const text = `${applied.length} of ${pluralize(entries.length, 'key')} restored${loss}. ${error}`;
  reportWrite({ ok: !error && !loss, text }, text);
}
