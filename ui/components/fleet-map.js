// All nodes on one screen, grouped by a property, so that what the failing ones have in common stands out.

import { VERSION_KEY, groupName, nodeProperty } from '../api/fleet.js';
import { html } from '../dom.js';
import { compareNames } from '../format.js';
import { pageUrl, queryParameter, withQuery } from '../router.js';
import { shortNodeName, store } from '../store.js';
import { filterLinks } from './controls.js';
import { textLink } from './elements.js';
import { STATUS_LABELS, nodeStatuses, worstStatus } from './status.js';
import { byText } from './table.js';

/** @import { CatalogNode, Instance, Status } from '../api/types.js' */

/** @typedef {keyof typeof LEGEND} Look */
/** @typedef {{node: CatalogNode, look: Look, label: string}} Cell */

const MAX_NAMED_NODES = 60;
const MAX_GROUPS = 60;
const ZONE_KEY = /zone$|(^|[-_])az$/i;
/** The shares of the fleet from which a group gets more width. */
const GROUP_SIZES = Object.entries({ large: 1 / 2, medium: 1 / 12, small: 0 });
const LEGEND = {
  critical: 'critical node',
  partial: 'critical instances',
  warning: 'warning',
  maintenance: 'maintenance',
  unknown: 'unknown',
  passing: 'passing',
};

/** @param {Instance[]} instances */
export function fleetMap(instances) {
  const nodes = [...store.nodes.values()].sort(byText((node) => node.Node));
  const keys = groupingKeys(nodes);
  const key = queryParameter('group') || (keys.find((candidate) => ZONE_KEY.test(candidate)) ?? VERSION_KEY);
  const valueOf = nodeProperty(key);
  const statusOf = nodeStatuses();
  const unhealthy = Map.groupBy(
    instances.filter((instance) => instance.Status !== 'passing'),
    (instance) => instance.Node,
  );
  const cells = nodes.map((node) => describe(node, statusOf(node.Node), unhealthy.get(node.Node) ?? []));
  const groups = [...Map.groupBy(cells, (cell) => valueOf(cell.node))]
    .sort(([left], [right]) => Number(!left) - Number(!right) || compareNames(left, right))
    .map(([value, members]) => group(key, value, members));
  const legend = tally(cells).map(({ swatch, label }) => html('li', swatch, label));
  const options = [...new Set([...keys, VERSION_KEY, key])].map((value) => ({ value, label: value }));
  return html(
    'section.fleet',
    html('div.top', html('h2', 'Nodes by'), filterLinks('group', options, key), html('ul.legend', legend)),
    html(nodes.length > MAX_NAMED_NODES ? 'div.groups' : 'div.groups.named', groups),
  );
}

/**
 * The keys of the metadata that divide the fleet, zones first. One with a value for each node, such as an ID, does not.
 * @param {CatalogNode[]} nodes
 */
function groupingKeys(nodes) {
  const entries = nodes.flatMap((node) => Object.entries(node.Meta ?? {})).filter(([, value]) => value);
  return [...Map.groupBy(entries, ([key]) => key)]
    .filter(([key, pairs]) => {
      const { size } = new Set(pairs.map(([, value]) => value));
      const isUniform = size === 1 && pairs.length === nodes.length;
      return ZONE_KEY.test(key) || (!isUniform && size < pairs.length && size <= MAX_GROUPS);
    })
    .map(([key]) => key)
    .sort((left, right) => Number(ZONE_KEY.test(right)) - Number(ZONE_KEY.test(left)) || compareNames(left, right));
}

/**
 * @param {CatalogNode} node
 * @param {Status} status The node's own.
 * @param {Instance[]} unhealthy Its instances that do not pass.
 * @returns {Cell}
 */
function describe(node, status, unhealthy) {
  const worst = worstStatus([{ Status: status }, ...unhealthy]);
  if (worst === status) {
    return { node, look: status, label: `${node.Node} ${STATUS_LABELS[status]}` };
  }
  const causes = new Set(
    unhealthy
      .filter((instance) => instance.Status === worst)
      .map((instance) => `${instance.Service} ${STATUS_LABELS[worst]}`),
  );
  const label = `${node.Node}: ${[...causes].join(', ')}`;
  return { node, look: worst === 'critical' ? 'partial' : worst, label };
}

/**
 * @param {string} key
 * @param {string} value
 * @param {Cell[]} cells
 */
function group(key, value, cells) {
  const [size] = GROUP_SIZES.find(([, share]) => cells.length > share * store.nodes.size) ?? [];
  const listUrl = withQuery(pageUrl('nodes'), new URLSearchParams({ group: key, value }));
  const counts = tally(cells).map(({ swatch, count }) => html('span', swatch, count));
  // A tab stop for each node would trap the keyboard, which reaches them through the group's list.
  const links = cells.map(({ node, look, label }) =>
    html(
      'a.cell',
      { 'data-look': look, href: pageUrl('nodes', node.Node), title: label, label, tabindex: -1 },
      store.nodes.size <= MAX_NAMED_NODES && html('span', shortNodeName(node.Node)),
    ),
  );
  return html(
    `div.${size}`,
    html('div.top', html('h3', textLink(listUrl, groupName(key, value))), html('span.counts', counts)),
    html('div.cells', links),
  );
}

/**
 * The looks that occur, the worst first.
 * @param {Cell[]} cells
 */
function tally(cells) {
  return Object.entries(LEGEND)
    .map(([look, label]) => ({
      label,
      swatch: html('span.cell', { 'data-look': look, role: 'img', label }),
      count: cells.filter((cell) => cell.look === look).length,
    }))
    .filter(({ count }) => count > 0);
}
