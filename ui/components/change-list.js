// Lists entries of the catalog's change journal.

import { isMaintenanceCheck } from '../api/maintenance.js';
import { queryChanges } from '../api/queries.js';
import { html } from '../dom.js';
import { AGENT_CHECK, checkTitle, excerpt, formatClockTime } from '../format.js';
import { abbreviate } from '../names.js';
import { keyUrl, pageUrl, withQuery } from '../router.js';
import { elapsedTime, loadingPlaceholder, mutedParagraph, resourceLink, section, textLink } from './elements.js';
import { SERVER_STATUSES, STATUS_LABELS, statusIcon } from './status.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { Change, Status } from '../api/types.js' */

const MAX_RECENT_CHANGES = 12;
/** Changes from below feature level 17 name their instance only in such an ID. */
const DEFAULT_CHECK_ID = /^(?:service|_service_maintenance|_callers):(.+)/;

/** @type {Record<string, string | undefined>} */
const CHANGE_LABELS = {
  ...STATUS_LABELS,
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
    return changes === null ? mutedParagraph('The changes cannot be read.') : loadingPlaceholder();
  }
  if (!changes.length) {
    return mutedParagraph('No changes.');
  }
  return html('ol.changes', changes.map(changeItem));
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
 * Each entry is complete by itself, since the list may be filtered or read in part.
 * @param {Change} change
 */
function changeItem(change) {
  const hasReason = isMaintenance(change) || (change.To !== 'passing' && change.Name !== AGENT_CHECK);
  const reason =
    hasReason && change.Output && html('span.quiet', { title: change.Output }, ': ', excerpt(change.Output));
  return html(
    'li',
    html('span.when', formatClockTime(change.Time), html('small', elapsedTime(change.Time), ' ago')),
    statusIcon(changeStatus(change), change.Kind),
    html('span', changeSubject(change), changePredicate(change), reason),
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
  const isPending = kind === 'check' && !change.From && !change.Output;
  const label = isPending ? 'has not passed yet' : (CHANGE_LABELS[outcome] ?? outcome);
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
    const id = change.Kind === 'service' ? change.ID : (change.ServiceID ?? change.ID?.match(DEFAULT_CHECK_ID)?.[1]);
    return [
      resourceLink('services', change.Service),
      id && id !== change.Service && html('span', { title: id }, ` (${abbreviate(id)})`),
      ' on ',
      node,
    ];
  }
  return node;
}
