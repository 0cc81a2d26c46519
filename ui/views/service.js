// One service: its instances, dependencies, checks and changes.

import { queryServiceChecks, queryTopology } from '../api/queries.js';
import { recentChanges } from '../components/change-list.js';
import { copyButton } from '../components/controls.js';
import {
  MAX_TABLE_ROWS,
  dataTable,
  mutedParagraph,
  mutedText,
  notFound,
  overflowNote,
  resourceLink,
  rowLink,
} from '../components/elements.js';
import { instanceTable, maintenanceHint } from '../components/health.js';
import { compareStatus, statusIcon, worstStatus } from '../components/status.js';
import { html } from '../dom.js';
import { lastLine, pluralize } from '../format.js';
import { agent, instancesOf } from '../store.js';

/** @import { Check } from '../api/types.js' */

/** @param {string} name */
export function serviceView(name) {
  const instances = instancesOf(name).sort(
    (left, right) => compareStatus(left, right) || left.Node.localeCompare(right.Node),
  );
  if (!instances.length) {
    return notFound('service', name);
  }
  const unhealthy = instances.filter((instance) => instance.Status !== 'passing').length;
  const total = pluralize(instances.length, 'instance');
  const checks = queryServiceChecks(name) ?? [];
  return [
    html('h1', name),
    mutedParagraph(unhealthy ? `${unhealthy} of ${total} not well` : `${total}, all well`),
    html(
      'p.names',
      copyButton(`${name}.service.${agent.domain}`),
      copyButton(`${location.origin}/v1/health/service/${encodeURIComponent(name)}?passing`),
    ),
    instanceTable(instances, 'Instance', (instance) => rowLink('nodes', instance.Node)),
    overflowNote(instances, MAX_TABLE_ROWS, 'instances'),
    html(
      'div.split.even',
      html(
        'div',
        dependencies(name),
        checks.length > instances.length && checkTable(checks),
        maintenanceHint(instances[0].ID),
      ),
      recentChanges(name),
    ),
  ];
}

/**
 * Downstream services on the left, upstream services on the right.
 * @param {string} name
 */
function dependencies(name) {
  const topology = queryTopology(name);
  const downstreams = topology?.Downstreams?.map(dependency) ?? [];
  const upstreams = topology?.Upstreams?.map(dependency) ?? [];
  if (!downstreams.length && !upstreams.length) {
    return null;
  }
  return [
    html('h2', 'Who asks for whom'),
    html(
      'div.who',
      downstreams.length > 0 && [html('div', downstreams), '→'],
      html('b', name),
      upstreams.length > 0 && ['→', html('div', upstreams)],
    ),
  ];
}

/** @param {{Name: string}} service */
function dependency({ Name: name }) {
  return html('p', statusIcon(worstStatus(instancesOf(name))), ' ', resourceLink('services', name));
}

/** @param {Check[]} checks */
function checkTable(checks) {
  const rows = checks
    .slice(0, MAX_TABLE_ROWS)
    .map((check) => [[statusIcon(check.Status), ' ', check.Name], mutedText(check.Node), lastLine(check.Output)]);
  return [html('h2.gap', 'All its checks'), dataTable(rows, { headings: ['', '', ''], wideColumn: 2 })];
}
