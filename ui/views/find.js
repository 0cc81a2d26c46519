// The Find dialog, which searches services, instances, nodes, keys and views.

import { queryKeys } from '../api/kv.js';
import { copyToClipboard, inputField } from '../components/controls.js';
import { mutedParagraph, mutedText } from '../components/elements.js';
import { statusIcon, worstStatus } from '../components/status.js';
import { byId, html, patch } from '../dom.js';
import { formatAddress } from '../format.js';
import { RENDER_EVENT, instanceUrl, keyUrl, navigate, pageUrl } from '../router.js';
import { allInstances, dnsSuffix, store } from '../store.js';

/** @import { Status } from '../api/types.js' */

/**
 * @typedef {object} SearchItem
 * @property {string} kind
 * @property {string} name
 * @property {string} href
 * @property {string} [address]
 * @property {string} [keywords] Searched, but not shown.
 * @property {Status} [status]
 */

const MAX_RESULTS = 9;

export const findDialog = /** @type {HTMLDialogElement} */ (byId('find'));

export function openFindDialog() {
  /** @type {SearchItem[]} */
  let results = [];
  let selected = 0;
  const field = inputField('Service, node, address, tag, key or value', {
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
    results = search(field.value.toLowerCase().trim());
    selected = Math.min(selected, Math.max(0, results.length - 1));
    const options = results.map((item, index) => resultOption(item, index, index === selected));
    patch('find-list', options.length ? options : noResults());
    field.setAttribute('aria-activedescendant', options.length ? `found-${selected}` : '');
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

function noResults() {
  return html('li.quiet', { role: 'option', 'aria-disabled': 'true' }, 'No matches.');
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
    mutedText(item.kind),
    html('code', item.address),
  );
}

/** @param {SearchItem} item */
function openItem(item) {
  findDialog.close();
  navigate(item.href);
}

/**
 * Returns the best matches.
 * @param {string} text In lower case.
 */
function search(text) {
  const matches = Map.groupBy(searchItems(), ({ name, address = '', keywords = '' }) => {
    if (name.toLowerCase().startsWith(text)) {
      return 'prefix';
    }
    if (name.toLowerCase().includes(text)) {
      return 'name';
    }
    return `${address} ${keywords}`.toLowerCase().includes(text) ? 'details' : 'none';
  });
  return [matches.get('prefix'), matches.get('name'), matches.get('details')]
    .flatMap((items) => items ?? [])
    .slice(0, MAX_RESULTS);
}

/** @returns {SearchItem[]} */
function searchItems() {
  const instances = allInstances();
  const services = Map.groupBy(instances, (instance) => instance.Service);
  const keys = queryKeys();
  return [
    ...Array.from(services, ([name, members]) => ({
      kind: 'service',
      name,
      href: pageUrl('services', name),
      address: `${name}.service.${dnsSuffix}`,
      status: worstStatus(members),
    })),
    ...instances.map((instance) => ({
      kind: 'instance',
      name: `${instance.Service} on ${instance.Node}`,
      href: instanceUrl(instance),
      address: formatAddress(instance),
      status: instance.Status,
      keywords: [instance.ID, ...instance.Tags].join(' '),
    })),
    ...Array.from(store.nodes.values(), (node) => ({
      kind: 'node',
      name: node.Node,
      href: pageUrl('nodes', node.Node),
      address: node.Address,
    })),
    ...keys.names.map((name) => ({ kind: 'key', name, href: keyUrl(name), keywords: keys.values.get(name) })),
    ...['services', 'nodes', 'keys', 'sessions', 'changes', 'cluster'].map((name) => ({
      kind: 'view',
      name,
      href: pageUrl(name),
    })),
  ];
}
