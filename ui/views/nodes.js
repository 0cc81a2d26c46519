// The list of nodes, with their versions and their round-trip times from a selected node.

import { SHARED_NODE, VERSION_KEY, groupName, isWithoutGossip, nodeAddress, nodeProperty } from '../api/fleet.js';
import { queryCoordinates } from '../api/queries.js';
import { copyButton, searchField, valueFilter } from '../components/controls.js';
import { mutedParagraph, mutedText, nodeName, rowLink, section, textLink } from '../components/elements.js';
import { searchTerms } from '../components/instance-table.js';
import { latencyMap, roundTripMs } from '../components/latency-map.js';
import { compareStatus, nodeStatuses, statusCounts, statusFilter, statusIcon } from '../components/status.js';
import { byText, dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { hostNameOf } from '../format.js';
import { omitMiddle } from '../names.js';
import { pageUrl, queryParameter } from '../router.js';
import { searchCatalog } from '../search.js';
import { allInstances, outage, shortNodeName, store } from '../store.js';

/** @import { CatalogNode, Coordinate, Instance, Status } from '../api/types.js' */
/** @import { Column } from '../components/table.js' */

/** @typedef {CatalogNode & {Status: Status, version: string, instances: Instance[], latencyMs?: number}} NodeRow */

const MIN_NODES_FOR_MAP = 3;

/** @type {Column<NodeRow>[]} */
const COLUMNS = [
  { heading: 'Status', style: 'icon', compare: compareStatus, cell: (node) => statusIcon(node.Status) },
  { heading: 'Node', style: 'subject', compare: byText((node) => node.Node), cell: nameCell },
  {
    heading: 'Address',
    style: 'whole',
    compare: byText((node) => node.Address),
    cell: (node) => nodeAddress(node) && copyButton(node.Address, omitMiddle(node.Address)),
  },
  { heading: 'Version', style: 'whole', compare: byText((node) => node.version), cell: (node) => node.version },
  {
    heading: 'Services',
    compare: (left, right) => left.instances.length - right.instances.length,
    cell: (node) => statusCounts(node.instances),
  },
  {
    heading: 'Round trip',
    style: 'whole',
    compare: (left, right) => (left.latencyMs ?? Number.MAX_VALUE) - (right.latencyMs ?? Number.MAX_VALUE),
    cell: (node) => node.latencyMs !== undefined && mutedText(`${node.latencyMs.toFixed(1)} ms`),
  },
];

export function nodesView() {
  const coordinates = new Map(queryCoordinates()?.map((entry) => [entry.Node, entry.Coord]));
  const origin =
    [queryParameter('from'), store.cluster.Leader, ...coordinates.keys()].find(
      (name) => name && coordinates.has(name),
    ) ?? '';
  const group = queryParameter('group');
  const groupValue = queryParameter('value');
  const valueOf = nodeProperty(group);
  const nodes = nodeRows(origin, coordinates).filter((node) => !group || valueOf(node) === groupValue);
  const version = valueFilter('version', nodes, (node) => [node.version]);
  const found = searchCatalog(nodes, (node) => [
    node.Node,
    node.Address,
    ...node.instances.flatMap(searchTerms),
    ...Object.entries(node.Meta ?? {}).map(([key, value]) => `${key}=${value}`),
  ]);
  const { links, matches } = statusFilter(found.filter(version.accepts));
  const table = dataTable('nodes', matches, COLUMNS);
  return [
    html('h1', 'Nodes'),
    group && mutedParagraph(`By ${group}: ${groupName(group, groupValue)}. `, textLink(pageUrl('nodes'), 'Show all')),
    html('div.bar', searchField('Name, address, service or meta'), links, version.links),
    coordinates.size >= MIN_NODES_FOR_MAP
      ? html('div.split.wide', html('div', table), map(origin, coordinates))
      : table,
  ];
}

/**
 * @param {string} origin
 * @param {Map<string, Coordinate>} coordinates
 * @returns {NodeRow[]}
 */
function nodeRows(origin, coordinates) {
  const versionOf = nodeProperty(VERSION_KEY);
  const instances = Map.groupBy(allInstances(), (instance) => instance.Node);
  const statusOf = nodeStatuses();
  const from = coordinates.get(origin);
  return [...store.nodes.values()].sort(byText((node) => node.Node)).map((node) => {
    const to = coordinates.get(node.Node);
    return {
      ...node,
      Status: statusOf(node.Node),
      version: versionOf(node),
      instances: instances.get(node.Node) ?? [],
      latencyMs: node.Node === origin ? 0 : from && to && roundTripMs(from, to),
    };
  });
}

/** @param {NodeRow} node */
function nameCell(node) {
  const name = node.Node;
  const hostName = hostNameOf(node);
  const server = store.cluster.Servers?.find((candidate) => candidate.Node === name);
  const role = name === store.cluster.Leader && !outage() ? 'leader' : 'server';
  return [
    rowLink(pageUrl('nodes', name), nodeName(name)),
    server && [' ', html('span.tag', role)],
    isWithoutGossip(node) && [' ', html('span.tag', 'no gossip')],
    name === SHARED_NODE && [' ', html('span.tag', 'shared port')],
    hostName && html('div', mutedText(hostName)),
  ];
}

/**
 * @param {string} origin
 * @param {Map<string, Coordinate>} coordinates
 */
function map(origin, coordinates) {
  return section(
    `Round-trip time from ${shortNodeName(origin)}`,
    mutedParagraph('Select a node to measure from there.'),
    latencyMap(origin, coordinates),
  );
}
