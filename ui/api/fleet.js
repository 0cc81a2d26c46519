// The properties by which nodes are grouped: their metadata, and the version of their agent.

import { queryMembers } from './queries.js';

/** @import { CatalogNode } from './types.js' */

/** Used like a key of the metadata. */
export const VERSION_KEY = 'lictor-version';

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
  return (node) => versions.get(node.Node) ?? node.Meta?.['consul-version'] ?? '';
}

/**
 * @param {string} key
 * @param {string} value
 */
export function groupName(key, value) {
  return value || (key === VERSION_KEY ? 'unknown' : `no ${key}`);
}
