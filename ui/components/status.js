// Orders and draws health statuses. Each has its own shape, so that colour is never the only signal.

import { failsCallers } from '../api/callers.js';
import { queryMaintenance } from '../api/maintenance.js';
import { html, svg } from '../dom.js';
import { AGENT_CHECK, capitalize, pluralize } from '../format.js';
import { queryParameter } from '../router.js';
import { dataAgeSeconds, isCurrent, knownStatus, outage, secondsSince, store } from '../store.js';
import { filterLinks } from './controls.js';
import { highlightClass } from './elements.js';

/** @import { Health, Instance, Server, Status, StatusHistory, Trouble } from '../api/types.js' */

/** @type {Record<string, string | undefined>} */
export const STATUS_LABELS = {
  critical: 'is critical',
  warning: 'has a warning',
  maintenance: 'is in maintenance',
  unknown: 'has an unknown status',
  passing: 'is passing',
};

/** @type {Record<Server['State'], Status>} */
export const SERVER_STATUSES = { leads: 'passing', follows: 'passing', trails: 'warning', silent: 'critical' };

/** @type {Status[]} Worst first. */
export const STATUSES = ['critical', 'warning', 'maintenance', 'unknown', 'passing'];

const ICON_PATHS = {
  critical: 'M5 5l6 6M11 5l-6 6',
  warning: 'M8 2L15 14H1ZM8 7v2.6M8 11.9v0',
  maintenance: 'M3 8h10',
  passing: 'M3.5 8.5l3 3 6-7',
  missing: 'M8 2.5a5.5 5.5 0 1 0 0 11a5.5 5.5 0 1 0 0-11M2 14L14 2',
  unknown: 'M5 5.5a3 3 0 1 1 4.4 2.6Q8 8.8 8 10.3M8 13.6v0',
  change: 'M8 8v0',
};
/** @type {Record<string, keyof typeof ICON_PATHS | undefined>} The healths that share the icon of a status. */
const SHARED_ICONS = { down: 'critical', degraded: 'warning', healthy: 'passing' };

const STRIP_WIDTH = 120;
const STRIP_HEIGHT = 12;
const SECONDS_PER_PIXEL = 3600 / STRIP_WIDTH;
const MIN_BAR_WIDTH = 3;
const BAR_HEIGHTS = { critical: 12, warning: 6, maintenance: 2, unknown: 0, passing: 2 };

/**
 * Sorts the worst status first.
 * @param {{Status: Status}} left
 * @param {{Status: Status}} right
 */
export function compareStatus(left, right) {
  return STATUSES.indexOf(left.Status) - STATUSES.indexOf(right.Status);
}

/** @param {{Status: Status}[]} items */
export function worstStatus(items) {
  return items.reduce((worst, item) => (compareStatus(item, worst) < 0 ? item : worst), { Status: 'passing' }).Status;
}

/**
 * Without a leader, the server that responds still sees which others have failed, but not that they work.
 * @param {Server} server
 * @returns {Status}
 */
export function serverStatus(server) {
  if (outage() === 'leaderless' && server.State === 'silent') {
    return 'critical';
  }
  return outage() ? 'unknown' : SERVER_STATUSES[server.State];
}

/**
 * Whether a trouble is known to last. The agent reports some by itself, and those outlast an outage of the servers.
 * @param {Trouble} trouble
 */
export function isTroubleCurrent(trouble) {
  const isFromAgent = trouble.Local || trouble.Condition === 'no-leader' || trouble.Kind === 'visibility';
  return isFromAgent ? outage() !== 'disconnected' && outage() !== 'stale' : isCurrent();
}

/** @param {string} node */
export function hasFailedAgent(node) {
  return store.troubles.some((trouble) => trouble.Node === node && trouble.Check === AGENT_CHECK);
}

/** Returns a function that gives the status of a node by its name. */
export function nodeStatuses() {
  const troubles = store.troubles.filter(
    (trouble) => ['node', 'agent', 'server'].includes(trouble.Kind) && isTroubleCurrent(trouble),
  );
  const servers = (store.cluster.Servers ?? []).map((server) => ({ Node: server.Node, Status: serverStatus(server) }));
  const maintenance = queryMaintenance()
    .filter((check) => !check.ServiceID)
    .map((check) => ({ Node: check.Node, Status: knownStatus('maintenance') }));
  const findings = Map.groupBy([...troubles, ...servers, ...maintenance], (finding) => finding.Node);

  const withoutFinding = { Status: knownStatus('passing') };
  return (/** @type {string} */ name) => worstStatus([withoutFinding, ...(findings.get(name) ?? [])]);
}

/**
 * Links that filter a list by the query parameter `state`, and the items that pass the selected one.
 * @template {{Status: Status}} T
 * @param {T[]} items
 */
export function statusFilter(items) {
  const selected = queryParameter('state');
  /** @param {string} status */
  const withStatus = (status) => items.filter((item) => !status || item.Status === status);
  const offered = STATUSES.filter((status) => status !== 'unknown' || status === selected || withStatus(status).length);
  const options = ['', ...offered].map((value) => ({
    value,
    label: `${capitalize(value || 'all')} ${withStatus(value).length}`,
  }));
  return { links: filterLinks('state', options, selected), matches: withStatus(selected) };
}

/** @param {Status} status */
export function statusBadge(status) {
  return html(`span.badge.${status}`, status);
}

/**
 * Follows the name of an instance or a service.
 * @param {Instance[]} instances
 */
export function callerBadge(instances) {
  const failing = instances.filter(failsCallers);
  const verb = instances.length > 1 ? pluralize(failing.length, 'fails', 'fail') : 'fails';
  return failing.length > 0 && [' ', html(`span.badge.${worstStatus(failing)}`, `${verb} for callers`)];
}

/**
 * @param {Status | Health | 'change'} status
 * @param {string} label Empty if the text beside the icon says the same.
 */
export function statusIcon(status, label = status) {
  const icon = SHARED_ICONS[status] ?? /** @type {keyof typeof ICON_PATHS} */ (status);
  return svg(
    `svg.mark.${icon}`,
    { viewBox: '0 0 16 16', role: 'img', label, 'aria-hidden': !label && 'true' },
    icon === 'critical' && svg('rect', { width: 16, height: 16, rx: 3 }),
    svg('path', { d: ICON_PATHS[icon] ?? ICON_PATHS.passing }),
  );
}

/**
 * How many items have each status, the worst first.
 * @param {{Status: Status}[]} items
 */
export function statusCounts(items) {
  const groups = Map.groupBy(items, (item) => item.Status);
  const present = STATUSES.filter((status) => groups.has(status));
  return html(
    'span.counts',
    present.map((status) => html('span', statusIcon(status), groups.get(status)?.length)),
  );
}

/**
 * Draws the last hour as bars: the worse the status, the taller the bar.
 * @param {StatusHistory} subject
 */
export function historyStrip(subject) {
  const periods = subject.History ?? (subject.Since ? [{ Time: subject.Since, Status: subject.Status }] : []);
  const knownUntil = isCurrent() ? STRIP_WIDTH : STRIP_WIDTH - dataAgeSeconds() / SECONDS_PER_PIXEL;
  const starts = periods.map((period) => Math.max(0, STRIP_WIDTH - secondsSince(period.Time) / SECONDS_PER_PIXEL));
  const bars = periods.map((period, index) => {
    const end = starts[index + 1] ?? knownUntil;
    const width = Math.max(end - starts[index], MIN_BAR_WIDTH);
    const height = BAR_HEIGHTS[period.Status];
    return end > 0 && svg(`rect.${period.Status}`, { x: end - width, y: STRIP_HEIGHT - height, width, height });
  });
  const summary = periods.length > 1 ? pluralize(periods.length - 1, 'change') : subject.Status;
  return svg(
    'svg',
    {
      class: `strip ${highlightClass(subject.Since) || ''}`,
      width: STRIP_WIDTH,
      height: STRIP_HEIGHT,
      role: 'img',
      label: `last hour: ${summary}`,
    },
    svg('path', { d: `M0 ${STRIP_HEIGHT - 0.5}h${STRIP_WIDTH}`, stroke: 'var(--line)' }),
    bars,
  );
}
