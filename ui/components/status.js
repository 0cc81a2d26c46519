// Orders and draws health statuses. Each has its own shape, so that colour is never the only signal.

import { html, svg } from '../dom.js';
import { pluralize } from '../format.js';
import { pageUrl } from '../router.js';
import { secondsSince } from '../store.js';
import { highlightClass, mutedText } from './elements.js';

/** @import { Instance, Server, Status, StatusHistory } from '../api/types.js' */

/** @type {Record<string, string | undefined>} */
export const STATUS_LABELS = { critical: 'fails', warning: 'warns', out: 'is out of service', passing: 'is well' };

/** @type {Record<Server['State'], Status>} */
export const SERVER_STATUSES = { leads: 'passing', follows: 'passing', trails: 'warning', silent: 'critical' };

const STATUS_RANKS = { critical: 0, warning: 1, out: 2, passing: 3 };
const ICON_PATHS = {
  critical: 'M5 5l6 6M11 5l-6 6',
  warning: 'M8 2L15 14H1ZM8 7v2.6M8 11.9v0',
  out: 'M3 8h10',
  passing: 'M3.5 8.5l3 3 6-7',
  change: 'M8 8v0',
};
const CELL_PATHS = { critical: 'M1 1l8 8M9 1l-8 8', warning: 'M5 0v6M5 8.5v1.5', out: 'M1 5h8' };

const STRIP_WIDTH = 120;
const STRIP_HEIGHT = 12;
const SECONDS_PER_PIXEL = 3600 / STRIP_WIDTH;
const MIN_BAR_WIDTH = 3;
const BAR_HEIGHTS = { critical: 12, warning: 6, out: 2, passing: 2 };

/**
 * Sorts the worst status first.
 * @param {{Status: Status}} left
 * @param {{Status: Status}} right
 */
export function compareStatus(left, right) {
  return STATUS_RANKS[left.Status] - STATUS_RANKS[right.Status];
}

/** @param {{Status: Status}[]} items */
export function worstStatus(items) {
  return items.reduce((worst, item) => (compareStatus(item, worst) < 0 ? item : worst), { Status: 'passing' }).Status;
}

/** @typedef {{name: string, instances: Instance[], Status: Status}} InstanceGroup */

/**
 * Groups instances by service or node, sorted by worst status and then by name.
 * @param {Instance[]} instances
 * @param {'Service' | 'Node'} field
 * @returns {InstanceGroup[]}
 */
export function groupInstances(instances, field) {
  return [...Map.groupBy(instances, (instance) => instance[field])]
    .map(([name, members]) => ({ name, instances: members, Status: worstStatus(members) }))
    .sort((left, right) => compareStatus(left, right) || left.name.localeCompare(right.name));
}

/** @param {Status | 'change'} status */
export function statusIcon(status, label = STATUS_LABELS[status] ?? status) {
  return svg(
    `svg.mark.${status}`,
    { viewBox: '0 0 16 16', role: 'img', label },
    status === 'critical' && svg('rect', { width: 16, height: 16, rx: 3 }),
    svg('path', { d: ICON_PATHS[status] ?? ICON_PATHS.passing }),
  );
}

/** @param {Instance} instance */
export function instanceCell({ Service: service, Node: node, Status: status }) {
  const label = `${service} on ${node} ${STATUS_LABELS[status]}`;
  return html(
    `a.cell.${status}`,
    { href: pageUrl('services', service), title: label, label },
    status !== 'passing' &&
      svg('svg', { viewBox: '0 0 10 10', 'aria-hidden': true }, svg('path', { d: CELL_PATHS[status] })),
  );
}

/**
 * @param {Instance[]} instances
 * @param {number} limit
 */
export function instanceCells(instances, limit) {
  return html(
    'span.boxes',
    instances.toSorted(compareStatus).slice(0, limit).map(instanceCell),
    instances.length > limit && mutedText('+', instances.length - limit),
  );
}

/**
 * Draws the last hour as bars: the worse the status, the taller the bar.
 * @param {StatusHistory} subject
 */
export function historyStrip(subject) {
  const periods = subject.History ?? (subject.Since ? [{ Time: subject.Since, Status: subject.Status }] : []);
  const starts = periods.map((period) => Math.max(0, STRIP_WIDTH - secondsSince(period.Time) / SECONDS_PER_PIXEL));
  const bars = periods.map((period, index) => {
    const end = starts[index + 1] ?? STRIP_WIDTH;
    const width = Math.max(end - starts[index], MIN_BAR_WIDTH);
    const height = BAR_HEIGHTS[period.Status];
    return end > 0 && svg(`rect.${period.Status}`, { x: end - width, y: STRIP_HEIGHT - height, width, height });
  });
  const summary = periods.length > 1 ? pluralize(periods.length - 1, 'change') : STATUS_LABELS[subject.Status];
  return svg(
    'svg',
    {
      class: highlightClass(subject.Since),
      width: STRIP_WIDTH,
      height: STRIP_HEIGHT,
      role: 'img',
      label: `last hour: ${summary}`,
    },
    svg('path', { d: `M0 ${STRIP_HEIGHT - 0.5}h${STRIP_WIDTH}`, stroke: 'var(--line)' }),
    bars,
  );
}
