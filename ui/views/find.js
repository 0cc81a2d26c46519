// The Find dialog, which searches services, instances, nodes, keys and views.

import { failsCallers } from '../api/callers.js';
import { nodeAddress } from '../api/fleet.js';
import { queryFolder } from '../api/kv.js';
import { copyToClipboard, inputField } from '../components/controls.js';
import { mutedParagraph, mutedText } from '../components/elements.js';
import { allServices, healthLabel } from '../components/health.js';
import { searchTerms } from '../components/instance-table.js';
import { statusIcon } from '../components/status.js';
import { byId, html, patch } from '../dom.js';
import { formatAddress, hostNameOf, pluralize } from '../format.js';
import { BASE_PATH, RENDER_EVENT, instanceUrl, keyUrl, navigate, pageUrl, withQuery } from '../router.js';
import { parseDnsName, searchCatalog } from '../search.js';
import { allInstances, datacenter, dnsSuffix, shortNodeName, store } from '../store.js';

/** @import { Health, Status } from '../api/types.js' */

/**
 * @typedef {object} SearchItem
 * @property {string} kind
 * @property {string} name
 * @property {string} href
 * @property {string} [address]
 * @property {(string | undefined)[]} [keywords] Searched, but not shown.
 * @property {Status} [status] Of an instance.
 * @property {Health} [health] Of a service.
 * @property {boolean} [isRemote] Whether it leads to another datacenter, which needs a page load.
 */

const MAX_RESULTS = 9;
/** The views that can list all results of a kind. */
const LISTS = [
  { view: 'services', kinds: ['service', 'instance'] },
  { view: 'nodes', kinds: ['node'] },
];

export const findDialog = /** @type {HTMLDialogElement} */ (byId('find'));

export function openFindDialog() {
  /** @type {SearchItem[]} */
  let results = [];
  let selected = 0;
  const field = inputField('Service, node, address, tag or key', {
    type: 'search',
    role: 'combobox',
    'aria-expanded': 'true',
    'aria-controls': 'find-list',
    input: () => {
      selected = 0;
      renderResults();
    },
    keydown: handleKey,
  });

  function renderResults() {
    results = search(field.value.trim());
    selected = Math.min(selected, Math.max(0, results.length - 1));
    const options = results.map((item, index) => resultOption(item, index, index === selected));
    patch('find-list', options);
    field.setAttribute('aria-activedescendant', `found-${selected}`);
  }

  /** @param {KeyboardEvent} event */
  function handleKey(event) {
    const item = results.at(selected);
    switch (event.key) {
      case 'Escape':
        // By default, a search field would only clear itself.
        findDialog.close();
        break;
      case 'ArrowDown':
      case 'ArrowUp':
        if (item) {
          selected = (selected + (event.key === 'ArrowDown' ? 1 : -1) + results.length) % results.length;
          renderResults();
        }
        break;
      case 'Enter':
        if (item && (event.ctrlKey || event.metaKey)) {
          findDialog.close();
          copyToClipboard(item.address || item.name);
        } else if (item) {
          openItem(item);
        }
        break;
      default:
        return;
    }
    event.preventDefault();
  }

  findDialog.replaceChildren(
    field,
    html('ul', { id: 'find-list', role: 'listbox', label: 'Results' }),
    keyboardHints(),
  );
  findDialog.onclick = (event) => {
    if (event.target === findDialog) {
      findDialog.close();
    }
  };
  renderResults();
  findDialog.showModal();
  addEventListener(RENDER_EVENT, renderResults);
  findDialog.addEventListener('close', () => removeEventListener(RENDER_EVENT, renderResults), { once: true });
}

function keyboardHints() {
  return mutedParagraph(
    [html('kbd', 'Enter'), ' opens, '],
    [html('kbd', 'Ctrl Enter'), ' copies the address, '],
    [html('kbd', 'Esc'), ' closes'],
  );
}

/**
 * @param {SearchItem} item
 * @param {number} index
 * @param {boolean} isSelected
 */
function resultOption(item, index, isSelected) {
  return html(
    'li',
    { id: `found-${index}`, role: 'option', 'aria-selected': String(isSelected), click: () => openItem(item) },
    item.status && statusIcon(item.status),
    item.name,
    item.health && healthLabel(item.health),
    mutedText(item.kind),
    html('code', item.address),
  );
}

/** @param {SearchItem} item */
function openItem(item) {
  findDialog.close();
  if (item.isRemote) {
    location.assign(item.href);
  } else {
    navigate(item.href);
  }
}

/**
 * Returns the best matches, the views that list all of them, and last a search in all keys, which is too costly to run unasked.
 * @param {string} typed
 * @returns {SearchItem[]}
 */
function search(typed) {
  const folder = typed.slice(0, typed.lastIndexOf('/') + 1);
  const matches = searchCatalog(
    searchItems(folder),
    (item) => [item.name, item.address, ...(item.keywords ?? [])],
    typed,
  );
  const best = matches.slice(0, MAX_RESULTS);
  if (!typed) {
    return best;
  }
  const query = new URLSearchParams({ q: typed });
  const lists = LISTS.flatMap(({ view, kinds }) => {
    const counts = kinds.map((kind) => ({ kind, count: matches.filter((item) => item.kind.startsWith(kind)).length }));
    const names = counts.filter(({ count }) => count).map(({ kind, count }) => pluralize(count, kind));
    const isCut = names.length > 0 && matches.length > MAX_RESULTS;
    return isCut
      ? [
          {
            kind: `in the list of ${view}`,
            name: `All results: ${names.join(', ')}`,
            href: withQuery(pageUrl(view), query),
          },
        ]
      : [];
  });
  const allKeys = { kind: 'search in all key names', name: typed, href: withQuery(pageUrl('keys'), query) };
  return [...best, ...remoteItems(typed), ...lists, allKeys];
}

/**
 * Leads to the datacenter in a DNS name, if that is not the one shown.
 * @param {string} typed
 * @returns {SearchItem[]}
 */
function remoteItems(typed) {
  const name = parseDnsName(typed);
  if (!name || name.datacenter === datacenter) {
    return [];
  }
  const query = new URLSearchParams({ dc: name.datacenter, q: typed });
  const href = withQuery(BASE_PATH + (name.kind === 'node' ? 'nodes' : 'services'), query);
  return [{ kind: `search in ${name.datacenter}`, name: typed, href, isRemote: true }];
}

/**
 * @param {string} folder The one whose keys are included.
 * @returns {SearchItem[]}
 */
function searchItems(folder) {
  const keys = queryFolder(folder)?.json ?? [];
  return [
    ...allServices().map(({ name, health }) => ({
      kind: 'service',
      name,
      href: pageUrl('services', name),
      address: `${name}.service.${dnsSuffix}`,
      health,
    })),
    ...allInstances().map((instance) => ({
      kind: failsCallers(instance) ? 'instance, fails for callers' : 'instance',
      name: `${instance.Service} on ${shortNodeName(instance.Node)}`,
      href: instanceUrl(instance),
      address: formatAddress(instance),
      status: instance.Status,
      keywords: searchTerms(instance),
    })),
    ...Array.from(store.nodes.values(), (node) => ({
      kind: 'node',
      name: hostNameOf(node) ? `${node.Node} (${hostNameOf(node)})` : node.Node,
      href: pageUrl('nodes', node.Node),
      address: nodeAddress(node),
      keywords: [node.Node, hostNameOf(node), shortNodeName(node.Node)],
    })),
    ...keys.map((name) => ({ kind: name.endsWith('/') ? 'folder' : 'key', name, href: keyUrl(name) })),
    ...['services', 'nodes', 'keys', 'sessions', 'changes', 'cluster'].map((name) => ({
      kind: 'view',
      name,
      href: pageUrl(name),
    })),
  ];
}
