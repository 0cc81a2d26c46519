// The checks that monitors run and the instances that callers report, with each vote.

import { isCallerCheck } from '../api/callers.js';
import { cachedQuery, versionOf } from '../api/queries.js';
import { html } from '../dom.js';
import { isCurrent, knownStatus } from '../store.js';
import { mutedText, resourceLink, section, shortList } from './elements.js';
import { statusIcon } from './status.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { MonitoredCheck } from '../api/types.js' */

const MAX_CHECKS = 20;
/** @type {Record<string, string | undefined>} Why a caller's vote does not count. */
const CALLER_NOTES = {
  unlisted: 'This caller may not remove instances.',
  ignored: 'This caller reports no success at an instance on another node, so the fault may be its own.',
  pending: 'This report has expired.',
};

/**
 * Those with a problem or a vote other than passing come first.
 * @param {'service' | 'node'} kind
 * @param {string} name
 */
export function voteSection(kind, name) {
  /** @type {Cached<MonitoredCheck[]>} */
  const checks = cachedQuery(`/v1/health/votes?${kind}=${encodeURIComponent(name)}`, versionOf(name));
  if (!checks?.length) {
    return null;
  }
  const sorted = checks.toSorted((left, right) => concerns(right) - concerns(left));
  const { shown, more } = shortList('votes', sorted, MAX_CHECKS);
  const list = html(
    'ul.cards',
    shown.map((check) => (isCallerCheck(check) ? callersItem(check) : checkItem(check))),
  );
  return section('Votes of monitors and callers', list, more);
}

/** @param {MonitoredCheck} check */
function concerns(check) {
  return Number(Boolean(check.Problem)) + check.Votes.filter((vote) => vote.Status !== 'passing').length;
}

/** @param {MonitoredCheck} check */
function checkItem(check) {
  return html(
    'li',
    statusIcon(knownStatus(check.Status)),
    html('p', html('b', check.CheckID), ' on ', resourceLink('nodes', check.Node)),
    check.Problem && html('p.note', check.Problem),
    check.Votes.map((vote) =>
      html('p', `${vote.Monitor || '(hidden)'}: ${isCurrent() ? vote.Status : 'unknown'} `, mutedText(vote.Output)),
    ),
  );
}

/** @param {MonitoredCheck} check */
function callersItem(check) {
  return html(
    'li',
    statusIcon(knownStatus(check.Status === 'unknown' ? 'warning' : check.Status)),
    html('p', html('b', check.ServiceID), ' on ', resourceLink('nodes', check.Node), ' fails for its callers.'),
    check.Votes.map((vote) =>
      html('p', `From ${vote.Monitor || 'a hidden node'}: ${vote.Output}. `, mutedText(CALLER_NOTES[vote.Status])),
    ),
  );
}
