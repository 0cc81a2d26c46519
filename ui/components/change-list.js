// Lists entries of the catalog's change journal.

import { isMaintenanceCheck } from '../api/maintenance.js';
import { queryChanges } from '../api/queries.js';
import { html } from '../dom.js';
import { AGENT_CHECK, checkTitle, excerpt } from '../format.js';
import { abbreviate } from '../names.js';
import { keyUrl, pageUrl, withQuery } from '../router.js';
import {
  elapsedTime,
  loadingPlaceholder,
  mutedParagraph,
  mutedText,
  resourceLink,
  section,
  textLink,
} from './elements.js';
import { SERVER_STATUSES, STATUS_LABELS, statusIcon } from './status.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { Change, Status } from '../api/types.js' */

const MAX_RECENT_CHANGES = 12;

/** @type {Record<string, string | undefined>} */
const CHANGE_LABELS = {
  ...STATUS_LABELS,
  passing: 'is passing again',
  created: 'was registered',
  changed: 'was updated',
  deleted: 'was deregistered',
  leads: 'became the leader',
  follows: 'is healthy again',
  trails: 'is lagging',
  silent: 'is unreachable',
};

/**
 * Returns the status that a change resulted in, or `change` for a neutral one.
 * @param {Change} change
 * @returns {Status | 'change'}
 */
export function changeStatus(change) {
  const outcome = change.To;
  if (isMaintenance(change) && outcome === 'critical') {
    return 'maintenance';
  }
  if (outcome === 'trails' || outcome === 'silent') {
    return SERVER_STATUSES[outcome];
  }
  return outcome in STATUS_LABELS ? /** @type {Status} */ (outcome) : 'change';
}

/** @param {Cached<Change[]>} changes */
export function changeList(changes) {
  if (!changes) {
    return loadingPlaceholder();
  }
  if (!changes.length) {
    return mutedParagraph('No changes.');
  }
  return html(
    'ol.changes',
    changes.map((change, index) => changeItem(change, changes[index - 1])),
  );
}

/** @param {string} name A service or node. */
export function recentChanges(name) {
  return section(
    'Recent changes',
    changeList(queryChanges({ since: '24h', limit: MAX_RECENT_CHANGES, about: name })),
    textLink(changesUrl(name), 'All changes of the last day'),
  );
}

/** @param {string} name A service or node. */
export function changesUrl(name) {
  return withQuery(pageUrl('changes'), `since=24h&about=${encodeURIComponent(name)}`);
}

/**
 * @param {Change} change
 * @param {Change | undefined} above Its output is not repeated.
 */
function changeItem(change, above) {
  const isNews = change.To !== 'passing' && change.Name !== AGENT_CHECK && change.Output !== above?.Output;
  const output = isNews && change.Output && mutedText(': ', excerpt(change.Output));
  return html(
    'li',
    elapsedTime(change.Time),
    statusIcon(changeStatus(change), change.Kind),
    html('span', changeSubject(change), changePredicate(change), output),
  );
}

/** @param {Change} change */
function changePredicate(change) {
  const { Kind: kind, Name: name, To: outcome } = change;
  if (kind === 'key') {
    return outcome === 'deleted' ? ' was deleted' : ' was written';
  }
  if (isMaintenance(change)) {
    return outcome === 'passing' ? ' left maintenance' : ' entered maintenance';
  }
  if (name === AGENT_CHECK) {
    return `: ${checkTitle(name, outcome)}`;
  }
  const label = CHANGE_LABELS[outcome] ?? outcome;
  // One check says nothing about the others of its instance.
  return kind === 'check' ? `: check “${name}” ${label}` : ` ${label}`;
}

/** @param {Change} change */
function isMaintenance(change) {
  return change.Kind === 'check' && isMaintenanceCheck({ CheckID: change.ID ?? '' });
}

/** @param {Change} change */
function changeSubject(change) {
  if (change.Kind === 'key') {
    return textLink(keyUrl(change.Key ?? ''), change.Key);
  }
  const node = resourceLink('nodes', change.Node ?? '');
  if (change.Service) {
    const id =
      change.Kind === 'service' ? change.ID : change.ID?.match(/^(?:service|_service_maintenance|_callers):(.+)/)?.[1];
    return [
      resourceLink('services', change.Service),
      id && id !== change.Service && html('span', { title: id }, ` (${abbreviate(id)})`),
      ' on ',
      node,
    ];
  }
  return node;
}
