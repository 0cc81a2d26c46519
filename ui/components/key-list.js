// The keys and subfolders of one folder, or the results of a search below it.

import { isFiltered } from '../api/client.js';
import { parentFolder, queryFolder, queryLocks, queryNamesBelow } from '../api/kv.js';
import { querySessions } from '../api/queries.js';
import { byId, html, stableOrder } from '../dom.js';
import { keyUrl, navigate, withQuery } from '../router.js';
import { searchIn, searchText } from '../search.js';
import { inputField } from './controls.js';
import { loadingPlaceholder, mutedParagraph, noMatches } from './elements.js';
import { paginate } from './table.js';

/**
 * @param {string} folder
 * @param {string} selectedKey
 */
export function keyList(folder, selectedKey) {
  const search = searchText();
  const response = search ? queryNamesBelow(folder) : queryFolder(folder);
  if (!response) {
    return loadingPlaceholder();
  }
  if (!response.ok && response.status !== 404) {
    return [
      html('p.note', 'This folder cannot be listed. ', response.text),
      mutedParagraph('Enter a folder or key that you may read:'),
      pathForm(),
    ];
  }
  const keys = (response.json ?? [])
    .filter((key) => key !== folder)
    .sort((left, right) => Number(right.endsWith('/')) - Number(left.endsWith('/')));
  const matches = searchIn(keys, (key) => [key.slice(folder.length), key.slice(parentFolder(key).length)]);
  const { visible, pager } = paginate(matches, matches.indexOf(selectedKey));
  const holders = lockHolders(folder);
  const rows = visible.map((key) => {
    const keepsSearch = search && !key.endsWith('/') && parentFolder(key) === folder;
    const href = withQuery(keyUrl(key), keepsSearch ? new URLSearchParams({ q: search }) : '');
    return html(
      key.endsWith('/') ? 'a.folder' : 'a',
      { href, 'data-row': true, current: key === selectedKey },
      highlight(key.slice(folder.length), search),
      holders.has(key) && [' ', html('span.tag', `locked by ${holders.get(key)}`)],
    );
  });
  return [
    rows.length ? html('div.tree', stableOrder(Boolean(pager)), rows) : noMatches('keys'),
    pager,
    isFiltered(response.headers) && mutedParagraph('ACLs hide some keys in this folder.'),
  ];
}

/**
 * The names of the sessions that hold locks below a folder, by key.
 * @param {string} folder
 */
function lockHolders(folder) {
  const locks = queryLocks(folder);
  const sessions = locks.length ? (querySessions() ?? []) : [];
  const names = new Map(
    sessions.map(({ ID: id, Name: name, Node: node }) => [id, `${name || 'a session'} on ${node}`]),
  );
  return new Map(locks.map(({ Key: key, Session: id }) => [key, names.get(id) ?? 'a session']));
}

/** A token may have access below a folder that it cannot list. */
function pathForm() {
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    const { value } = /** @type {HTMLInputElement} */ (byId('path'));
    navigate(keyUrl(value.replace(/^\/+/, '')));
  };
  return html(
    'form.bar',
    { submit },
    inputField('Folder or key', { id: 'path', placeholder: 'team/', required: true }),
    html('button', 'Open'),
  );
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
