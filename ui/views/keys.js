// The key/value store: a searchable tree beside the selected key or folder.

import {
  applyToEach,
  decodeBytes,
  decodeText,
  deleteOperation,
  fetchFolder,
  queryEntry,
  queryKeys,
  setOperation,
} from '../api/kv.js';
import { invalidateQueries, queryChanges, querySession } from '../api/queries.js';
import {
  confirmButton,
  copyToClipboard,
  inputField,
  searchField,
  searchText,
  showToast,
} from '../components/controls.js';
import { elapsedTime, mutedParagraph, overflowNote, textLink } from '../components/elements.js';
import { keyEditor, startEditing, syncDraft } from '../components/key-editor.js';
import { html, inputValue, stableOrder } from '../dom.js';
import { pluralize } from '../format.js';
import { currentPath, currentQuery, keyUrl, pageUrl } from '../router.js';
import { isLive } from '../store.js';

/** @import { KeyListing } from '../api/kv.js' */
/** @import { KeyEntry } from '../api/types.js' */
/** @import { Draft } from '../components/key-editor.js' */

const MAX_FOLDERS = 500;
const MAX_KEYS_PER_FOLDER = 200;

export function keysView() {
  // Empty segments and a trailing slash are part of a key, so it is read from the raw path.
  const key = decodeURIComponent(currentPath().slice('keys/'.length));
  const listing = queryKeys();
  const draft = syncDraft(currentQuery().get('new'));
  const hasSelection = Boolean(key || draft?.isNew);
  return html(
    hasSelection ? 'div.keys.chosen' : 'div.keys',
    html(
      'section',
      html(hasSelection ? 'h2.title' : 'h1', 'Keys'),
      searchField(listing.namesOnly ? 'Any part of a key' : 'Any part of a key or value'),
      html('p.gap', textLink(newKeyUrl(''), 'New key')),
      keyTree(listing, key),
    ),
    html(
      'section',
      hasSelection && html('a.back', { href: pageUrl('keys') }, 'All keys'),
      detailPane(listing, key, draft),
    ),
  );
}

/** @param {string} folder */
function newKeyUrl(folder) {
  return `${pageUrl('keys')}?new=${encodeURIComponent(folder)}`;
}

/** @param {string} key */
function parentFolder(key) {
  return key.slice(0, key.lastIndexOf('/', key.length - 2) + 1);
}

/**
 * @param {KeyListing} listing
 * @param {string} selectedKey
 */
function keyTree({ loaded, names, namesOnly, values }, selectedKey) {
  const search = searchText();
  const matches = names.filter(
    (key) => key.toLowerCase().includes(search) || values.get(key)?.toLowerCase().includes(search),
  );

  /** @param {string} key */
  const keyRow = (key) => {
    const href = keyUrl(key) + (search && `?q=${encodeURIComponent(search)}`);
    const [firstLine] = (values.get(key) ?? '').split('\n');
    return html(
      'a',
      { href, 'data-row': true, current: key === selectedKey },
      html('b', highlight(key.slice(parentFolder(key).length), search)),
      html('span', highlight(firstLine, search)),
    );
  };

  const folders = [...Map.groupBy(matches, parentFolder)].slice(0, MAX_FOLDERS).map(([folder, keys]) => {
    const expanded = !namesOnly || search !== '' || selectedKey.startsWith(folder);
    return [
      html(
        'h2',
        folder && textLink(keyUrl(folder), highlight(folder, search)),
        !expanded && ` ${pluralize(keys.length, 'key')}`,
      ),
      expanded && keys.slice(0, MAX_KEYS_PER_FOLDER).map(keyRow),
      expanded && overflowNote(keys, MAX_KEYS_PER_FOLDER),
    ];
  });
  const emptyNote = names.length ? [`No key has “${search}”. `, textLink(pageUrl('keys'), 'Show all')] : 'No keys yet.';
  return html('div.tree', stableOrder(), folders, loaded && !matches.length && mutedParagraph(emptyNote));
}

/**
 * @param {string} text
 * @param {string} search
 */
function highlight(text, search) {
  const start = search ? text.toLowerCase().indexOf(search) : -1;
  if (start < 0) {
    return text;
  }
  const end = start + search.length;
  return [text.slice(0, start), html('mark', text.slice(start, end)), text.slice(end)];
}

/**
 * @param {KeyListing} listing
 * @param {string} key
 * @param {Draft | null} draft
 */
function detailPane(listing, key, draft) {
  if (draft?.isNew) {
    const nameField = inputField('folder/name', {
      value: draft.key,
      input: (event) => {
        draft.key = inputValue(event);
      },
    });
    return [html('h1', 'A new key'), html('p.bar', nameField), keyEditor(draft, queryEntry(listing, draft.key))];
  }
  const entry = queryEntry(listing, key);
  if (draft?.key === key) {
    return [html('h1', key), html('div.gap', keyEditor(draft, entry))];
  }
  // A folder can be a key itself, and is shown as one if it contains nothing else.
  const folderSize = key.endsWith('/') ? listing.names.filter((name) => name.startsWith(key)).length : 0;
  if (entry && folderSize <= 1) {
    return keyDetails(entry);
  }
  if (folderSize) {
    return folderDetails(key, folderSize);
  }
  if (listing.names.includes(key)) {
    return mutedParagraph('Its value is not known yet.');
  }
  return listing.loaded && mutedParagraph(key ? `There is no key ${key}.` : 'Choose a key.');
}

/** @param {KeyEntry} entry */
function keyDetails(entry) {
  const text = decodeText(entry.Value);
  const changedAt = queryChanges({ kind: 'key', limit: 1, about: entry.Key })?.[0]?.Time;
  return [
    html('h1', entry.Key),
    mutedParagraph(
      changedAt ? ['Changed ', elapsedTime(changedAt), ' ago'] : `Changed at index ${entry.ModifyIndex}`,
      entry.Session && `. Locked by ${lockHolder(entry.Session)}`,
    ),
    text === null ? mutedParagraph(`${decodeBytes(entry.Value).length} bytes, no text`) : html('pre.value.gap', text),
    html(
      'div.bar',
      text !== null && [
        html('button', { id: 'edit', disabled: !isLive(), click: () => startEditing(entry, text) }, 'Edit'),
        html('button', { click: () => copyToClipboard(text) }, 'Copy'),
      ],
      confirmButton('Delete', 'Yes, delete it', () => deleteEntries([entry])),
    ),
  ];
}

/** @param {string} sessionId */
function lockHolder(sessionId) {
  const session = querySession(sessionId)?.[0];
  return session ? `${session.Name || 'a session'} on ${session.Node}` : sessionId;
}

/**
 * @param {string} folder
 * @param {number} size
 */
function folderDetails(folder, size) {
  return [
    html('h1', folder),
    mutedParagraph(pluralize(size, 'key')),
    html(
      'div.bar',
      textLink(newKeyUrl(folder), 'New key in it'),
      confirmButton('Delete all', `Yes, delete ${pluralize(size, 'key')}`, () => deleteFolder(folder)),
    ),
  ];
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
    invalidateQueries();
    showToast(response.text);
  }
}

/** @param {KeyEntry[]} entries */
async function deleteEntries(entries) {
  const deleted = await applyToEach(entries, deleteOperation);
  invalidateQueries();
  showToast(`${deleted.length} of ${pluralize(entries.length, 'key')} deleted.`, () => restoreEntries(deleted));
}

/** @param {KeyEntry[]} entries */
async function restoreEntries(entries) {
  const restored = await applyToEach(entries, setOperation);
  invalidateQueries();
  showToast(`${restored.length} of ${pluralize(entries.length, 'key')} written back.`);
}
