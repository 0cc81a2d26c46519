// Formats values as text.

import { shortNodeName } from './store.js';

/** @import { CatalogNode, Check, InstanceAddress, Server } from './api/types.js' */

/** The name of the check that fails with a node's agent. */
export const AGENT_CHECK = 'Serf Health Status';

const MAX_LISTED_NAMES = 1000;
const MAX_EXCERPT_LENGTH = 120;
/** The stream truncates an output at the last character that fits into 200 bytes. */
const MAYBE_TRUNCATED_BYTES = 196;

/**
 * @param {number} count
 * @param {string} singular
 */
export function pluralize(count, singular, plural = `${singular}s`) {
  return `${count} ${count === 1 ? singular : plural}`;
}

/**
 * The first names, and the number of the others.
 * @param {string[]} names
 */
export function listNames(names) {
  const others = names.length - MAX_LISTED_NAMES;
  return names.slice(0, MAX_LISTED_NAMES).join(', ') + (others > 0 ? ` and ${others} more` : '');
}

/** Orders names as people do: `node-2` before `node-10`. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare;

/**
 * Returns the start of a text as one line, with an ellipsis if there is more.
 * @param {string | undefined} text
 */
export function excerpt(text = '') {
  const line = text.trim().replace(/\s+/g, ' ');
  const isTruncated = line.length > MAX_EXCERPT_LENGTH || new TextEncoder().encode(text).length > MAYBE_TRUNCATED_BYTES;
  return isTruncated ? `${line.slice(0, MAX_EXCERPT_LENGTH)}…` : line;
}

/**
 * Replaces the names of built-in checks that do not say what has happened.
 * @param {string} name
 * @param {string} status
 */
export function checkTitle(name, status) {
  if (name === AGENT_CHECK) {
    return { critical: 'Agent failed', passing: 'Agent is alive' }[status] ?? 'Agent';
  }
  // This check exists only while it fails.
  return name === 'Serves its callers' ? 'Removed from discovery by its callers' : name;
}

/** @param {string} word */
export function capitalize(word) {
  return word.charAt(0).toUpperCase() + word.slice(1);
}

/** @param {string} word */
export function shellQuote(word) {
  return /^[\w.:/@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** @param {Pick<InstanceAddress, 'Address' | 'Port'>} instance */
export function formatAddress({ Address: host, Port: port }) {
  if (!port) {
    return host;
  }
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Only a group's machine has one, since the servers choose its node name.
 * @param {CatalogNode} node
 */
export function hostNameOf(node) {
  return node.Meta?.['lictor-hostname'];
}

/** @param {number} seconds */
export function formatDuration(seconds) {
  if (seconds < 100) {
    return `${Math.round(seconds)} s`;
  }
  if (seconds < 90 * 60) {
    return `${Math.round(seconds / 60)} min`;
  }
  if (seconds < 48 * 3600) {
    return `${Math.round(seconds / 3600)} h`;
  }
  const days = Math.round(seconds / 86400);
  return days < 730 ? `${days} d` : `${(days / 365.25).toFixed(1)} years`;
}

/**
 * Includes the date, unless it is today's.
 * @param {string | number} time
 */
export function formatClockTime(time) {
  const date = new Date(time);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
}

/**
 * The reason for maintenance, and the end of a drain in the reader's time.
 * @param {Pick<Check, 'Notes' | 'Output'>} check
 */
export function describeMaintenance({ Notes: reason, Output: end }) {
  const localEnd = end?.replace(/\d{4}-\d\d-\d\dT[\d:]+Z/, (time) => formatClockTime(time));
  return localEnd ? `${reason} · ${localEnd}` : reason;
}

/**
 * An output without the request that it begins with, which is long and says nothing about the failure.
 * @param {string} output
 */
export function withoutRequest(output) {
  return output.replace(/^(HTTP [A-Z]+ \S+|[A-Z][a-z]+ "\S+"|dial (tcp|udp) \S+): (?=\S)/, '');
}

/**
 * Returns nothing for a healthy server.
 * @param {Server} server
 */
export function serverTrouble(server) {
  if (server.State === 'trails') {
    return `${shortNodeName(server.Node)} is lagging`;
  }
  return server.State === 'silent' ? `${shortNodeName(server.Node)} is unreachable` : undefined;
}
