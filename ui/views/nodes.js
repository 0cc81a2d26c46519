// The list of nodes, with their round-trip times from a selected node.

import { queryCoordinates } from '../api/queries.js';
import { copyButton, searchField, searchText } from '../components/controls.js';
import {
  MAX_TABLE_ROWS,
  dataTable,
  mutedParagraph,
  mutedText,
  noMatches,
  overflowNote,
  rowLink,
} from '../components/elements.js';
import { latencyMap, roundTripMs } from '../components/latency-map.js';
import { compareStatus, instanceCells, statusIcon } from '../components/status.js';
import { html } from '../dom.js';
import { queryParameter } from '../router.js';
import { allInstances, nodeStatus, store } from '../store.js';

/** @import { CatalogNode, Coordinate, Status } from '../api/types.js' */

const MAX_CELLS = 12;
const MIN_NODES_FOR_MAP = 3;

export function nodesView() {
  const search = searchText();
  const coordinates = new Map(queryCoordinates()?.map((entry) => [entry.Node, entry.Coord]));
  const origin =
    [queryParameter('from'), store.cluster.Leader, ...coordinates.keys()].find(
      (name) => name && coordinates.has(name),
    ) ?? '';
  const nodes = [...store.nodes.values()]
    .filter((node) => `${node.Node} ${node.Address}`.toLowerCase().includes(search))
    .map((node) => ({ ...node, Status: nodeStatus(node.Node) }))
    .sort((left, right) => compareStatus(left, right) || left.Node.localeCompare(right.Node));

  const showMap = coordinates.size >= MIN_NODES_FOR_MAP;
  const header = [
    html('h1', 'Nodes'),
    showMap && mutedParagraph(`How far they are from ${origin}, there and back. Choose another one to stand there.`),
    html('div.bar', searchField('Name or address')),
  ];
  if (!nodes.length) {
    return [header, noMatches('nodes', search)];
  }
  const table = nodeTable(nodes, origin, coordinates);
  return [header, showMap ? html('div.split.even', table, latencyMap(origin, coordinates)) : table];
}

/**
 * @param {(CatalogNode & {Status: Status})[]} nodes
 * @param {string} origin
 * @param {Map<string, Coordinate>} coordinates
 */
function nodeTable(nodes, origin, coordinates) {
  const instancesByNode = Map.groupBy(allInstances(), (instance) => instance.Node);
  const from = coordinates.get(origin);
  const rows = nodes.slice(0, MAX_TABLE_ROWS).map((node) => {
    const to = coordinates.get(node.Node);
    const latency = from && to && `${roundTripMs(from, to).toFixed(1)} ms`;
    return [
      [statusIcon(node.Status), ' ', rowLink('nodes', node.Node)],
      copyButton(node.Address),
      instanceCells(instancesByNode.get(node.Node) ?? [], MAX_CELLS),
      mutedText(node.Node === origin ? 'here' : latency),
    ];
  });
  return html(
    'div',
    dataTable(rows, { headings: ['Node', 'Address', 'Services', 'Distance'] }),
    overflowNote(nodes, MAX_TABLE_ROWS, 'nodes'),
  );
}
