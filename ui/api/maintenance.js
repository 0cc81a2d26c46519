// Reads, begins and ends maintenance. The catalog has it as a critical check, and does not tell a drain from other maintenance.

import { allInstances } from '../store.js';
import { request } from './client.js';
import { cachedQuery, versionOf } from './queries.js';

/** @import { Cached } from './queries.js' */
/** @import { Check } from './types.js' */

/** @typedef {{node: string, serviceId?: string}} Target An instance, or without `serviceId` the whole node. */

const CHECK_ID = /^_(node|service)_maintenance/;

/** @param {Pick<Check, 'CheckID'>} check */
export function isMaintenanceCheck(check) {
  return CHECK_ID.test(check.CheckID);
}

/** Returns the maintenance checks of all nodes and instances. */
export function queryMaintenance() {
  const filter = encodeURIComponent(`CheckID matches "${CHECK_ID.source}"`);
  const count = allInstances().filter((instance) => instance.Status === 'maintenance').length;
  /** @type {Cached<Check[]>} */
  const checks = cachedQuery(`/v1/health/state/critical?filter=${filter}`, `${versionOf()} ${count}`);
  return checks ?? [];
}

/**
 * Like `endMaintenance`, names the node, because a load balancer may pass the request to another agent.
 * @param {Target} target
 * @param {Record<string, string>} options The query parameters of a drain. Empty ones are omitted.
 */
export function drain({ node, serviceId }, options) {
  const query = new URLSearchParams([['node', node], ...Object.entries(options).filter(([, value]) => value)]);
  const path = serviceId ? `/v1/agent/drain/service/${encodeURIComponent(serviceId)}` : '/v1/agent/drain/node';
  return request('PUT', `${path}?${query}`);
}

/**
 * Ends a drain or other maintenance.
 * @param {Target} target
 */
export function endMaintenance({ node, serviceId }) {
  const path = serviceId ? `/v1/agent/service/maintenance/${encodeURIComponent(serviceId)}` : '/v1/agent/maintenance';
  return request('PUT', `${path}?enable=false&node=${encodeURIComponent(node)}`);
}
