// Lists entries of the catalog's change journal.

import { queryChanges } from '../api/queries.js';
import { html } from '../dom.js';
import { lastLine } from '../format.js';
import { keyUrl } from '../router.js';
import {
  elapsedTime,
  loadingSkeleton,
  mutedParagraph,
  mutedText,
  overflowNote,
  resourceLink,
  textLink,
} from './elements.js';
import { SERVER_STATUSES, STATUS_LABELS, statusIcon } from './status.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { Change, Status } from '../api/types.js' */

/** @type {Record<string, string | undefined>} */
const CHANGE_LABELS = {
  ...STATUS_LABELS,
  passing: 'is well again',
  created: 'is new',
  changed: 'has changed',
  deleted: 'is gone',
  leads: 'leads',
  follows: 'follows again',
  trails: 'trails the leader',
  silent: 'is not heard',
};

/**
 * Returns the status that a change resulted in, or `change` for a neutral one.
 * @param {Change} change
 * @returns {Status | 'change'}
 */
export function changeStatus({ To: outcome }) {
  if (outcome === 'trails' || outcome === 'silent') {
    return SERVER_STATUSES[outcome];
  }
  return outcome in STATUS_LABELS ? /** @type {Status} */ (outcome) : 'change';
}

/** @param {Cached<Change[]>} changes */
export function changeList(changes, limit = 200) {
  if (!changes) {
    return loadingSkeleton();
  }
  if (!changes.length) {
    return mutedParagraph('Nothing.');
  }
  return [html('ol.changes', changes.slice(0, limit).map(changeItem)), overflowNote(changes, limit)];
}

/** @param {string} name A service or node. */
export function recentChanges(name) {
  return html(
    'section',
    html('h2', 'What has changed'),
    changeList(queryChanges({ since: '24h', limit: 50, about: name })),
  );
}

/** @param {Change} change */
function changeItem(change) {
  const label = change.Kind === 'key' && change.To !== 'deleted' ? 'was written' : CHANGE_LABELS[change.To];
  const output = change.Output && change.To !== 'passing' && mutedText(', ', lastLine(change.Output));
  return html(
    'li',
    elapsedTime(change.Time),
    statusIcon(changeStatus(change), change.Kind),
    html('span', changeSubject(change), ' ', label, output),
  );
}

/** @param {Change} change */
function changeSubject(change) {
  if (change.Kind === 'key') {
    return textLink(keyUrl(change.Key ?? ''), change.Key);
  }
  const node = resourceLink('nodes', change.Node ?? '');
  if (change.Service) {
    return [resourceLink('services', change.Service), ' on ', node];
  }
  return change.Kind === 'check' ? [change.Name, ' of ', node] : node;
}
