// The calls from and to a service, as its own sidecars and those of its callers have reported them.

import { latestResponse } from '../api/queries.js';
import { html } from '../dom.js';
import { pageUrl } from '../router.js';
import { isCurrent } from '../store.js';
import { mutedParagraph, mutedText, resourceLink, section, shortList, textLink } from './elements.js';
import { statusIcon } from './status.js';

/** @import { Traffic, TrafficRow } from '../api/types.js' */

const MAX_ROWS = 50;
const HEADINGS = ['From', 'To', 'Calls/s', '4xx', '5xx', 'Undelivered', 'p50', 'p99', 'Last failure', 'Cause'];

/**
 * The rows of both directions, the worst first. An error replaces earlier rows, which would look current.
 * @param {string} service
 * @returns {{rows: TrafficRow[], gaps: string[]} | undefined} `undefined` while loading.
 */
export function queryTraffic(service) {
  const responses = ['service', 'from'].map((side) =>
    latestResponse(`/v1/health/traffic?${side}=${encodeURIComponent(service)}`),
  );
  if (responses.includes(undefined)) {
    return undefined;
  }
  if (!isCurrent() || responses.some((response) => !response?.ok)) {
    const isOld = responses.some((response) => response?.status === 404);
    return { rows: [], gaps: [isOld ? 'The servers do not collect traffic yet.' : 'The calls cannot be read.'] };
  }

  const [incoming, outgoing] = responses.map((response) => /** @type {Traffic} */ (response?.json));
  // Calls of the service to itself are in both.
  const others = outgoing.Rows.filter((row) => row.Service.toLowerCase() !== service.toLowerCase());
  return {
    rows: [...incoming.Rows, ...others].toSorted((left, right) => failureShare([right]) - failureShare([left])),
    gaps: [...new Set([...incoming.Incomplete, ...outgoing.Incomplete])],
  };
}

/** @param {string} service */
export function trafficSection(service) {
  const traffic = queryTraffic(service);
  if (!traffic) {
    return null;
  }
  const { rows, gaps } = traffic;
  const { shown, more } = shortList('calls', rows, MAX_ROWS);
  const headings = HEADINGS.map((heading) => html('th', heading));
  return section(
    'Calls in the last minute',
    rows.length > 0 && html('table.list', html('thead', html('tr', headings)), html('tbody', shown.map(tableRow))),
    more,
    rows.length + gaps.length === 0 &&
      mutedParagraph('No sidecar has reported calls. Callers with Envoy or without a sidecar do not report.'),
    gaps.map((gap) => mutedParagraph(gap)),
  );
}

/**
 * Marks a dependency if some of its calls fail.
 * @param {TrafficRow[]} rows Those between two services.
 */
export function failureMark(rows) {
  if (!rows.some((row) => row.Failing)) {
    return null;
  }
  const unreported = rows.find((row) => row.Sidecars === 0);
  const text = unreported ? `calls ${refusal(unreported)}` : `${percent(failureShare(rows))} of calls fail`;
  return [' ', html('span.health', statusIcon('warning', ''), text)];
}

/** @param {TrafficRow} row */
function tableRow(row) {
  const {
    ClientErrors: clientErrors,
    ServerErrors: serverErrors,
    Undelivered: undelivered,
    Denied: denied,
  } = row.Rates;
  const total = totalRate(row);
  // The target's proxy knows only the calls that it refuses.
  const isReported = row.Sidecars > 0;
  const hasStatus = isReported && !row.TCP;
  const values = [
    total.toFixed(total < 0.1 ? 2 : 1) + (isReported ? '' : ` ${refusal(row)}`),
    hasStatus && percent(clientErrors / total),
    hasStatus && percent(serverErrors / total),
    isReported && percent((undelivered + denied) / total),
    row.P50,
    row.P99,
    typeof row.LastFailureAgeMs === 'number' && `${Math.floor(row.LastFailureAgeMs / 1000)} s ago`,
  ];

  return html(
    'tr',
    html(
      'td',
      { 'data-label': 'From' },
      row.From ? resourceLink('services', row.From) : [mutedText('node '), resourceLink('nodes', row.FromNode)],
    ),
    html(
      'td',
      { 'data-label': 'to' },
      row.Service ? textLink(pageUrl('services', row.Service), row.To) : row.To,
      row.TCP && mutedText(' (TCP)'),
      row.Plain && mutedText(' (plain)'),
    ),
    values.map((value, index) => html('td.whole', { 'data-label': HEADINGS[index + 2] }, value || '-')),
    html('td.why', row.Failing && [statusIcon('warning'), ' '], row.LastFailure),
  );
}

/** @param {TrafficRow} row One whose caller does not report. */
function refusal(row) {
  return row.Rates.Undelivered > 0 ? 'failed' : 'denied';
}

/** @param {TrafficRow} row */
function totalRate({ Rates: rates }) {
  return rates.OK + rates.ClientErrors + rates.ServerErrors + rates.Undelivered + rates.Denied;
}

/** @param {TrafficRow[]} rows */
function failureShare(rows) {
  const failing = rows.reduce(
    (sum, { Rates: rates }) => sum + rates.ServerErrors + rates.Undelivered + rates.Denied,
    0,
  );
  return failing / rows.reduce((sum, row) => sum + totalRate(row), 0);
}

/** @param {number} share A few failures must not look like none. */
function percent(share) {
  return share > 0 && share < 0.01 ? '<1 %' : `${Math.round(share * 100)} %`;
}
