// Switching between datacenters. A switch loads the page again, which discards everything that was read before.

import { queryDatacenters } from '../api/datacenters.js';
import { html, inputValue } from '../dom.js';
import { BASE_PATH, currentPath } from '../router.js';
import { agent, datacenter, store } from '../store.js';
import { button } from './controls.js';
import { mutedParagraph } from './elements.js';

/** The datacenter's name, or a selector if there are several. */
export function datacenterSelector() {
  const names = [...new Set([agent.datacenter, datacenter, ...(queryDatacenters() ?? [])])].sort();
  if (names.length === 1) {
    return datacenter;
  }
  const options = names.map((name) => html('option', { value: name, selected: name === datacenter }, name));
  /** @param {Event} event */
  const change = (event) => switchTo(inputValue(event));
  return html('select', { label: 'Datacenter', change }, options);
}

/**
 * Opens the list of the current view: a single service, node or key may not exist there.
 * @param {string} name
 */
function switchTo(name) {
  const query = name === agent.datacenter ? '' : `?dc=${encodeURIComponent(name)}`;
  location.assign(BASE_PATH + currentPath().split('/')[0] + query);
}

/** Replaces every view, so that no outdated rows are shown. */
export function unreachableView() {
  return [
    html('h1', `Datacenter ${datacenter} is unreachable`),
    html('p.note', store.datacenterError),
    html(
      'div.bar',
      mutedParagraph('Its data appears as soon as it responds.'),
      button(`Show ${agent.datacenter}`, () => switchTo(agent.datacenter)),
    ),
  ];
}
