// Cached reads of data that the watch stream does not carry. Views call these while rendering: a query returns its
// cached result at once, refreshes it in the background if necessary, and then schedules another render.

import { scheduleRender, withQuery } from '../router.js';
import { instancesOf, instancesOn, isLive, isRemote, store } from '../store.js';
import { noteRefusal, request } from './client.js';
import { TOKEN_EVENT } from './token.js';

/** @import { ApiResponse } from './client.js' */
/** @import { Change, Instance, Member, NodeCoordinate, NodeDetails, ServiceEntry, Session, Topology } from './types.js' */

/**
 * `undefined` while loading, and `null` if the request was denied or found nothing.
 * @template T
 * @typedef {T | null | undefined} Cached
 */

const REFRESH_INTERVAL_MS = 10_000;
const MAX_CACHE_ENTRIES = 40;
/** For this long after a write, reads go to the leader, so that they include it. */
const READ_OWN_WRITES_MS = 2000;

/** @type {Map<string, {response?: ApiResponse<unknown>, latest?: ApiResponse<unknown>, version?: unknown, loading?: boolean}>} */
const cache = new Map();
let generation = 0;
let lastWrite = -Infinity;

addEventListener(TOKEN_EVENT, () => cache.clear());

/** Refreshes all queries, as is necessary after a write. */
export function invalidateQueries() {
  generation++;
  lastWrite = performance.now();
  scheduleRender();
}

/**
 * Discards a result that must not be shown even while it is refreshed.
 * @param {string} url
 */
export function forgetQuery(url) {
  cache.delete(url);
}

/** Returns a version that changes periodically, and on invalidation. */
export function periodicVersion(intervalMs = REFRESH_INTERVAL_MS) {
  return [Math.floor(performance.now() / intervalMs), generation].join();
}

/**
 * Returns a version that changes periodically, on invalidation, and when the stream reports a change of `subject`.
 * @param {string} subject A kind of change, a node name or a service name.
 */
export function versionOf(subject = '') {
  const latest = store.changes.find((change) => [change.Kind, change.Node, change.Service].includes(subject));
  return [periodicVersion(), latest?.Index].join();
}

/**
 * As `versionOf`, and also changes with the instances' status: the change journal omits maintenance and outputs.
 * @param {string} subject
 * @param {Instance[]} instances
 */
function versionOfInstances(subject, instances) {
  return [versionOf(subject), ...instances.map((instance) => instance.Status + instance.Check?.Output)].join();
}

/**
 * Reads from any server, so that the UI works without a leader.
 * @template T
 * @param {string} url
 * @param {unknown} version The result is refreshed when this differs from the previous call's.
 * @param {(url: string) => Promise<ApiResponse<unknown>>} read
 * @returns {ApiResponse<T> | undefined} `undefined` while loading.
 */
export function cachedResponse(url, version = versionOf(), read = (whole) => request('GET', whole)) {
  const entry = cache.get(url) ?? {};
  // The map is in order of use, so that the least recently used entry is evicted.
  cache.delete(url);
  cache.set(url, entry);
  if (cache.size > MAX_CACHE_ENTRIES) {
    cache.delete([...cache.keys()][0]);
  }
  if (entry.version !== version && !entry.loading) {
    entry.loading = true;
    const followsWrite = isLive() && performance.now() - lastWrite < READ_OWN_WRITES_MS;
    // Without the empty `caller`, the agent would record its node as a caller of the service that is shown.
    read(withQuery(url, followsWrite ? 'caller=' : 'caller=&stale')).then((response) => {
      noteRefusal(response);
      // Keep the previous result through network and server errors.
      if (response.status && response.status < 500) {
        entry.response = response;
      }
      entry.latest = response;
      entry.version = version;
      entry.loading = false;
      scheduleRender();
    });
  }
  return /** @type {ApiResponse<T> | undefined} */ (entry.response);
}

/**
 * As `cachedResponse`, but an error replaces the previous result.
 * @template T
 * @param {string} url
 */
export function latestResponse(url) {
  cachedResponse(url);
  return /** @type {ApiResponse<T> | undefined} */ (cache.get(url)?.latest);
}

/**
 * The body of `cachedResponse`.
 * @template T
 * @param {string} url
 * @param {unknown} [version]
 * @returns {Cached<T>}
 */
export function cachedQuery(url, version) {
  const response = cachedResponse(url, version);
  return response && (response.ok ? /** @type {T} */ (response.json) : null);
}

/**
 * @param {{kind?: string, about?: string, since?: string, limit: number}} filter
 * @returns {Cached<Change[]>}
 */
export function queryChanges(filter) {
  const parameters = Object.entries(filter).map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
  return cachedQuery(`/v1/changes?${parameters.join('&')}`, versionOf(filter.kind ?? filter.about));
}

/**
 * @param {string} service
 * @returns {Cached<ServiceEntry[]>}
 */
export function queryService(service) {
  return cachedQuery(
    `/v1/health/service/${encodeURIComponent(service)}`,
    versionOfInstances(service, instancesOf(service)),
  );
}

/**
 * @param {string} service
 * @returns {Cached<Topology>}
 */
export function queryTopology(service) {
  return cachedQuery(`/v1/internal/ui/service-topology/${encodeURIComponent(service)}?kind=`);
}

/**
 * @param {string} node
 * @returns {Cached<NodeDetails>}
 */
export function queryNode(node) {
  return cachedQuery(`/v1/internal/ui/node/${encodeURIComponent(node)}`, versionOfInstances(node, instancesOn(node)));
}

/** @returns {Cached<NodeCoordinate[]>} */
export function queryCoordinates() {
  return cachedQuery('/v1/coordinate/nodes');
}

/** @returns {Cached<Member[]>} */
export function queryMembers() {
  // An agent knows only the members of its own datacenter.
  return isRemote ? null : cachedQuery('/v1/agent/members', versionOf('check'));
}

/** @returns {Cached<Session[]>} */
export function querySessions() {
  return cachedQuery('/v1/session/list');
}

/**
 * @param {string} node
 * @returns {Cached<Session[]>}
 */
export function queryNodeSessions(node) {
  return cachedQuery(`/v1/session/node/${encodeURIComponent(node)}`);
}

/**
 * @param {string} id
 * @returns {Cached<Session[]>} At most one session.
 */
export function querySession(id) {
  return cachedQuery(`/v1/session/info/${id}`);
}
