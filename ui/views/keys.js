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
import { writePermission } from '../api/permissions.js';
import { invalidateQueries, queryChanges, querySession } from '../api/queries.js';
import {
  confirmButton,
  copyToClipboard,
  disabledReason,
  inputField,
  searchField,
  searchText,
  showToast,
  writeButton,
} from '../components/controls.js';
import {
  elapsedTime,
  loadingPlaceholder,
  mutedParagraph,
  noMatches,
  resourceLink,
  textLink,
} from '../components/elements.js';
import { keyEditor, startEditing, syncDraft } from '../components/key-editor.js';
import { endSessionButton } from '../components/sessions.js';
import { tokenForm } from '../components/sign-in.js';
import { paginate } from '../components/table.js';
import { html, inputValue, stableOrder } from '../dom.js';
import { pluralize } from '../format.js';
import { currentPath, currentQuery, keyUrl, pageUrl, scheduleRender, withQuery } from '../router.js';
import { mayBeHidden } from '../store.js';

/** @import { KeyListing } from '../api/kv.js' */
/** @import { KeyEntry } from '../api/types.js' */
/** @import { Draft } from '../components/key-editor.js' */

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
      searchField(listing.namesOnly ? 'Search keys' : 'Search keys and values'),
      html('p.names', textLink(newKeyUrl(''), 'New key'), textLink(pageUrl('sessions'), 'Sessions')),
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
  return withQuery(pageUrl('keys'), `new=${encodeURIComponent(folder)}`);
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
    const href = withQuery(keyUrl(key), search && `q=${encodeURIComponent(search)}`);
    const [firstLine] = (values.get(key) ?? '').split('\n');
    return html(
      'a',
      { href, 'data-row': true, current: key === selectedKey },
      html('b', highlight(key.slice(parentFolder(key).length), search)),
      html('span', highlight(firstLine, search)),
    );
  };

  // A line is a key, or a whole folder if that is collapsed.
  const lines = [...Map.groupBy(matches, parentFolder)].flatMap(([folder, keys]) => {
    const expanded = !namesOnly || search !== '' || selectedKey.startsWith(folder);
    return expanded ? keys.map((key) => ({ folder, key, size: 0 })) : [{ folder, key: '', size: keys.length }];
  });
  const selectedIndex = lines.findIndex(({ folder, key }) => selectedKey && [folder, key].includes(selectedKey));
  const { visible, pager } = paginate(lines, selectedIndex);
  const folders = [...Map.groupBy(visible, (line) => line.folder)].map(([folder, members]) => {
    const [{ size }] = members;
    return [
      folder &&
        html('h2', textLink(keyUrl(folder), highlight(folder, search)), size > 0 && ` ${pluralize(size, 'key')}`),
      size === 0 && members.map((line) => keyRow(line.key)),
    ];
  });
  return [html('div.tree', stableOrder(), folders, loaded && !matches.length && noMatches('keys')), pager];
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
    const nameField = inputField('Key', {
      placeholder: 'folder/name',
      value: draft.key,
      input: (event) => {
        draft.key = inputValue(event);
        scheduleRender();
      },
    });
    return [html('h1', 'New key'), html('p.bar', nameField), keyEditor(draft, queryEntry(listing, draft.key))];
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
  if (!key) {
    return listing.names.length > 0 && mutedParagraph('Select a key.');
  }
  if (!listing.loaded || listing.names.includes(key)) {
    return [html('h1', key), loadingPlaceholder()];
  }
  if (mayBeHidden('keys')) {
    return [html('h1', key), mutedParagraph('This key does not exist, or ACLs hide it.'), tokenForm()];
  }
  return [html('h1', key), mutedParagraph('This key does not exist.')];
}

/** @param {KeyEntry} entry */
function keyDetails(entry) {
  const text = decodeText(entry.Value);
  const permission = writePermission('key', entry.Key);
  const changedAt = queryChanges({ kind: 'key', limit: 1, about: entry.Key })?.[0]?.Time;
  return [
    html('h1', entry.Key),
    mutedParagraph(changedAt ? ['Changed ', elapsedTime(changedAt), ' ago'] : `Changed at index ${entry.ModifyIndex}`),
    entry.Session && lockNote(entry.Session),
    text === null
      ? mutedParagraph(`${decodeBytes(entry.Value).length} bytes of binary data`)
      : html('pre.value.gap', text),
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
 * @param {number} size
 */
function folderDetails(folder, size) {
  const permission = writePermission('key', folder);
  const confirmation = `Yes, delete ${pluralize(size, 'key')}`;
  return [
    html('h1', folder),
    mutedParagraph(pluralize(size, 'key')),
    html(
      'div.bar',
      textLink(newKeyUrl(folder), 'New key in this folder'),
      confirmButton(permission, { label: 'Delete all', confirmation, action: () => deleteFolder(folder) }),
      disabledReason(permission),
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
  showToast(`${restored.length} of ${pluralize(entries.length, 'key')} restored.`);
}
