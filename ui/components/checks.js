// Health checks with everything that the catalog has about them.

import { isCallerCheck } from '../api/callers.js';
import { isMaintenanceCheck } from '../api/maintenance.js';
import { html } from '../dom.js';
import { AGENT_CHECK, checkTitle, compareNames, describeMaintenance, excerpt, withoutRequest } from '../format.js';
import { knownStatus } from '../store.js';
import { copyButton } from './controls.js';
import { mutedParagraph, outputBlock, propertyList } from './elements.js';
import { compareStatus, hasFailedAgent, statusBadge, statusIcon } from './status.js';

/** @import { Check } from '../api/types.js' */

/**
 * Returns the checks worst first, with maintenance as a status of its own.
 * @param {Check[]} checks
 * @returns {Check[]}
 */
function rankChecks(checks) {
  return checks
    .map((check) => /** @type {Check} */ (isMaintenanceCheck(check) ? { ...check, Status: 'maintenance' } : check))
    .sort((left, right) => compareStatus(left, right) || compareNames(left.Name, right.Name));
}

/** @param {Check[]} checks */
export function checkList(checks) {
  return checks.length ? html('ol.cards', rankChecks(checks).map(checkCard)) : mutedParagraph('None.');
}

/** @param {Check} check */
function checkCard(check) {
  // A failed agent runs no checks, so their last results say nothing.
  const isAbandoned = check.Status === 'passing' && hasFailedAgent(check.Node);
  const status = isAbandoned ? 'unknown' : knownStatus(check.Status);
  const heading = [
    statusIcon(status),
    html('div.top', html('h3', checkTitle(check.Name, status)), statusBadge(status)),
  ];
  if (isCallerCheck(check)) {
    return html('li.check', heading, html('p', check.Output));
  }
  // The gossip check has no type in the API.
  const type = check.Type || (check.CheckID === 'serfHealth' ? 'serf' : 'unspecified');
  return html(
    'li.check',
    heading,
    propertyList([
      ['ID', copyButton(check.CheckID)],
      ['Type', type + (check.Interval ? `, every ${check.Interval}` : '')],
      ['Notes', check.Notes],
    ]),
    check.Output && outputBlock(check.Output),
  );
}

/**
 * One line with the checks that are not passing, and their outputs or the reason for maintenance.
 * @param {Check[]} checks
 * @param {Set<string>} shownOutputs The excerpts of outputs that the view has elsewhere.
 */
export function failingChecks(checks, shownOutputs) {
  const failing = rankChecks(checks).filter((check) => check.Status !== 'passing');
  return failing.map((check, index) => {
    const output = excerpt(check.Status === 'maintenance' ? describeMaintenance(check) : check.Output);
    const isNews = output !== '' && check.Name !== AGENT_CHECK && !shownOutputs.has(output);
    return [
      index > 0 && '; ',
      checkTitle(check.Name, check.Status),
      isNews && html('span.quiet', { title: check.Output }, ': ', withoutRequest(output)),
    ];
  });
}
