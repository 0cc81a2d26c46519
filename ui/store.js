// The state that views render: the agent's settings, and the data of the watch stream.

import { isCallerTrouble, withCallerTrouble } from './api/callers.js';
import { shortener } from './names.js';

/** @import { CatalogNode, Change, ClusterState, Instance, InstanceAddress, Status, Trouble } from './api/types.js' */

const STALE_AFTER_MS = 5000;
/** The agent repeats the error of a watch more often than this, and does not announce its recovery. */
const WATCH_ERROR_MS = 35_000;
/** Longer than the interval in which a view repeats a refused read. */
const REFUSAL_MS = 15_000;

// The agent writes these attributes into the document, because they are needed before there is a token.
const { dc = '', domain, acl, node = '' } = document.documentElement.dataset;
export const agent = { datacenter: dc, domain, node, aclEnabled: Boolean(acl) };

/** The datacenter that is shown. It is fixed until the page is loaded again. */
export const datacenter = new URLSearchParams(location.search).get('dc')?.toLowerCase() || dc;
export const isRemote = datacenter !== dc;
/** The query parameter that selects it, in the UI's URLs and in the API's. Empty for the agent's own. */
export const datacenterQuery = isRemote ? `dc=${encodeURIComponent(datacenter)}` : '';
/** What follows `.service.` or `.node.` in its DNS names. */
export const dnsSuffix = isRemote ? `${datacenter}.${domain}` : domain;

/**
 * @typedef {object} Store
 * @property {'connecting' | 'connected' | 'disconnected' | 'forbidden'} connection
 * @property {number} lastHeartbeat When the cluster state last arrived, in milliseconds since the epoch.
 * @property {number} nextRetry When the stream reconnects, in milliseconds since the epoch.
 * @property {number} clockSkewMs How far the agent's clock is ahead of the browser's.
 * @property {string} streamComment The stream's last message, if it was a comment: why a watch cannot be read.
 * @property {string} streamRefusal Why the connection is `forbidden`, unless the token is invalid.
 * @property {{text: string, time: number}} refusal The last read that was refused for another reason than the token.
 * @property {string} datacenterError Why another datacenter cannot be reached.
 * @property {Map<string, number>} watchFailures When the agent last could not read a watch, in milliseconds since the epoch.
 * @property {boolean} troublesPending The tab was hidden, and the troubles have not arrived since.
 * @property {string[] | undefined} hiddenResources The kinds of data that ACLs filter for this tab, once known.
 * @property {Map<string, Instance>} instances By `instanceKey`.
 * @property {Map<string, CatalogNode>} nodes By name.
 * @property {(name: string) => string} [nodeShortener] Cached until the nodes change.
 * @property {Trouble[]} troubles Worst first.
 * @property {Change[]} changes Newest first.
 * @property {ClusterState} cluster
 */

export const store = emptyStore();

/** @returns {Store} */
function emptyStore() {
  return {
    connection: 'connecting',
    lastHeartbeat: Date.now(),
    nextRetry: 0,
    clockSkewMs: 0,
    streamComment: '',
    streamRefusal: '',
    refusal: { text: '', time: 0 },
    datacenterError: '',
    watchFailures: new Map(),
    troublesPending: false,
    hiddenResources: agent.aclEnabled ? undefined : [],
    instances: new Map(),
    nodes: new Map(),
    troubles: [],
    changes: [],
    cluster: {},
    nodeShortener: undefined,
  };
}

export function resetStore() {
  Object.assign(store, emptyStore());
}

/** The name and the ID under which the leader registers each server. */
export const SERVERS_SERVICE = 'consul';

/**
 * Returns the key by which the stream identifies an instance.
 * @param {Pick<InstanceAddress, 'Node' | 'ID'>} instance
 */
export function instanceKey(instance) {
  return `${instance.Node.replaceAll('%', '%25').replaceAll('/', '%2F')}/${instance.ID}`;
}

/**
 * With what their callers report, and `unknown` if the catalog is not current, so that all views agree.
 * @returns {Instance[]}
 */
export function allInstances() {
  const reported = new Map(
    store.troubles
      .filter(isCallerTrouble)
      .flatMap((trouble) => (trouble.Instances ?? []).map((one) => [instanceKey(one), trouble])),
  );
  const instances = Array.from(store.instances, ([key, instance]) => {
    const trouble = reported.get(key);
    return trouble ? withCallerTrouble(instance, trouble) : instance;
  });
  return isCurrent() ? instances : instances.map((instance) => ({ ...instance, Status: 'unknown' }));
}

/** @param {string} service Its case is ignored, as by the servers. */
export function instancesOf(service) {
  return allInstances().filter((instance) => instance.Service.toLowerCase() === service.toLowerCase());
}

/** @param {string} name */
export function instancesOn(name) {
  return allInstances().filter((instance) => instance.Node === name);
}

/** @param {string} name A trouble of the cluster also has a node, but that has only found it. */
export function troublesOn(name) {
  return store.troubles.filter((trouble) => trouble.Node === name && trouble.Kind !== 'cluster');
}

/** @param {string} name */
export function shortNodeName(name) {
  store.nodeShortener ??= shortener(store.nodes.keys());
  return store.nodeShortener(name);
}

/**
 * The first broken link between this tab and the leader. Whatever has come from beyond it is no longer known.
 * @returns {'disconnected' | 'forbidden' | 'datacenter' | 'servers' | 'leaderless' | 'stale' | undefined}
 */
export function outage() {
  const { connection, cluster } = store;
  if (store.datacenterError) {
    return 'datacenter';
  }
  if (connection === 'disconnected' || connection === 'forbidden') {
    return connection;
  }

  // Before the first election, a server that responds has no catalog either.
  const isFirstElection = connection === 'connecting' && cluster.LeaderlessSince;
  if (!isFirstElection && hasCondition('no-catalog')) {
    return 'servers';
  }
  if (cluster.LeaderlessSince) {
    return 'leaderless';
  }
  return Date.now() - store.lastHeartbeat > STALE_AFTER_MS ? 'stale' : undefined;
}

/** Whether the token has expired, was deleted or was mistyped. */
export function isTokenInvalid() {
  return store.connection === 'forbidden' && !store.streamRefusal;
}

/** @param {string} name */
export function hasCondition(name) {
  return store.troubles.some((trouble) => trouble.Condition === name);
}

/** Whether the stream is current and the cluster has a leader. Otherwise writes are disabled. */
export function isLive() {
  return store.connection === 'connected' && !outage();
}

/** The troubles without those that only say what is hidden. */
export function actualTroubles() {
  return store.troubles.filter((trouble) => trouble.Kind !== 'visibility');
}

/** Whether a leader has just confirmed the statuses. Only then does the lack of a trouble mean that there is none. */
export function isCurrent() {
  const isFrozen = failingWatches().some((watch) => watch !== 'changes');
  return isLive() && !isFrozen && !store.troublesPending && !hasCondition('outdated');
}

/**
 * A status of the catalog, for as long as it is known.
 * @param {Status} status
 * @returns {Status}
 */
export function knownStatus(status) {
  return isCurrent() ? status : 'unknown';
}

/** The watches whose data is frozen, because the agent cannot read it. */
export function failingWatches() {
  return [...store.watchFailures].filter(([, time]) => Date.now() - time < WATCH_ERROR_MS).map(([watch]) => watch);
}

/** The agent's reason, while it refuses reads for another reason than the token. */
export function currentRefusal() {
  if (store.connection === 'forbidden') {
    return store.streamRefusal;
  }
  return Date.now() - store.refusal.time < REFUSAL_MS ? store.refusal.text : '';
}

/** @param {string} resources `services`, `nodes` or `keys`. */
export function mayBeHidden(resources) {
  return store.hiddenResources?.includes(resources) ?? true;
}

/** @param {string} time A timestamp of the agent. */
export function secondsSince(time) {
  return Math.max(0, -secondsUntil(time));
}

/** @param {string | number} time A timestamp of the agent, or its milliseconds since the epoch. */
export function secondsUntil(time) {
  return (new Date(time).getTime() - Date.now() - store.clockSkewMs) / 1000;
}

/** When a leader last confirmed the data, in milliseconds since the epoch by the agent's clock. */
export function confirmedAt() {
  return Date.parse(store.cluster.LastContact ?? '') || store.lastHeartbeat + store.clockSkewMs;
}

export function dataAgeSeconds() {
  return Math.max(0, -secondsUntil(confirmedAt()));
}
