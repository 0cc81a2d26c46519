// The properties by which nodes are grouped: their metadata, and the version of their agent.

import { AGENT_CHECK } from '../format.js';
import { agent, isRemote, store } from '../store.js';
import { queryMembers } from './queries.js';

/** @import { CatalogNode, Member } from './types.js' */

/** Used like a key of the metadata. */
export const VERSION_KEY = 'lictor-version';
/** It holds the instances that were registered at the servers' shared port. */
export const SHARED_NODE = 'lictor-shared';
export const MEMBER_ALIVE = 1;
const MEMBER_LEFT = 3;
const MEMBER_FAILED = 4;

/**
 * The shared node has none: the catalog only has a placeholder for it.
 * @param {CatalogNode} node
 */
export function nodeAddress(node) {
  return node.Node === SHARED_NODE ? '' : node.Address;
}

/** @param {CatalogNode | undefined} node */
export function isWithoutGossip(node) {
  return node?.Meta?.['lictor-gossip'] === 'off';
}

/**
 * Whether only the catalog knows the node's agent. An agent without gossip lists just itself and the servers as members.
 * @param {CatalogNode} node
 */
function isUnlisted(node) {
  if (isRemote || node.Node === agent.node || store.cluster.Servers?.some((server) => server.Node === node.Node)) {
    return false;
  }
  return isWithoutGossip(node) || (isWithoutGossip(store.nodes.get(agent.node)) && !!node.Meta?.['consul-version']);
}

/**
 * The agents that have not left, with or without gossip.
 * @returns {Member[]}
 */
export function queryAgents() {
  const members = queryMembers();
  if (!members) {
    return [];
  }
  const agents = new Map(members.map((member) => [member.Name, member]));
  const failed = new Set(
    store.troubles.filter((trouble) => trouble.Check === AGENT_CHECK).map((trouble) => trouble.Node),
  );
  for (const { Node: name, Meta: meta } of [...store.nodes.values()].filter(isUnlisted)) {
    const tags = { role: 'node', lictor: meta?.[VERSION_KEY] ?? '' };
    agents.set(name, { Name: name, Status: failed.has(name) ? MEMBER_FAILED : MEMBER_ALIVE, Tags: tags });
  }
  return [...agents.values()].filter((member) => member.Status !== MEMBER_LEFT);
}

/**
 * Returns a function that gives a node's value, or the empty string.
 * @param {string} key
 * @returns {(node: CatalogNode) => string}
 */
export function nodeProperty(key) {
  if (key !== VERSION_KEY) {
    return ({ Meta: meta }) => (meta && Object.hasOwn(meta, key) ? meta[key] : '');
  }
  // A node's meta has the Consul version that its agent implements; gossip has lictor's own.
  const versions = new Map(queryMembers()?.map((member) => [member.Name, member.Tags.lictor]));
  return (node) =>
    (isUnlisted(node) ? node.Meta?.[VERSION_KEY] : (versions.get(node.Node) ?? node.Meta?.['consul-version'])) ?? '';
}

/**
 * @param {string} key
 * @param {string} value
 */
export function groupName(key, value) {
  return value || (key === VERSION_KEY ? 'unknown' : `no ${key}`);
}
