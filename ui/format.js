// Formats values as text.

/** @import { InstanceAddress, Server } from './api/types.js' */

const MAX_LINE_LENGTH = 200;

/**
 * @param {number} count
 * @param {string} singular
 */
export function pluralize(count, singular, plural = `${singular}s`) {
  return `${count} ${count === 1 ? singular : plural}`;
}

/** @param {string | undefined} text */
export function lastLine(text) {
  const lines = (text ?? '').trimEnd().split('\n');
  return lines[lines.length - 1].slice(0, MAX_LINE_LENGTH);
}

/** @param {InstanceAddress} instance */
export function formatAddress({ Address: host, Port: port }) {
  if (!port) {
    return host;
  }
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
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
  return `${Math.round(seconds / 86400)} d`;
}

/** @param {string | number} time */
export function formatClockTime(time) {
  return new Date(time).toLocaleTimeString();
}

/**
 * Returns nothing for a healthy server.
 * @param {Server} server
 */
export function serverProblem(server) {
  if (server.State === 'trails') {
    return `${server.Node} trails`;
  }
  return server.State === 'silent' ? `${server.Node} is silent` : undefined;
}
