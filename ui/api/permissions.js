// What this tab's token may do, so that a control is disabled before it is tried. The agent still authorizes every request.

import { scheduleRender } from '../router.js';
import { agent, isLive, isRemote, isTokenInvalid, outage, store } from '../store.js';
import { isAclDenial, isFiltered, noteRefusal, request } from './client.js';
import { versionOf } from './queries.js';
import { TOKEN_EVENT, aclToken } from './token.js';

/** @import { ApiResponse } from './client.js' */

/**
 * @typedef {object} Permission
 * @property {boolean} allowed
 * @property {string} reason Why it is not allowed. Empty while that is being determined.
 */

/** @typedef {'acl' | 'intention' | 'key' | 'node' | 'operator' | 'service' | 'session'} Resource */
/** @typedef {{Resource: Resource, Segment: string, Access: 'read' | 'write'}} Question */

/** The agent's limit. */
const MAX_QUESTIONS_PER_REQUEST = 64;

/** @type {Record<string, string | undefined>} */
const OUTAGE_REASONS = {
  leaderless: 'The cluster has no leader.',
  forbidden: 'The agent refuses the requests of this tab.',
};

const PROBE_RETRY_MS = 5000;
/** @type {{name: string, resource: Resource, url?: string}[]} */
const PROBES = [
  { name: 'services', resource: 'service', url: '/v1/catalog/services?stale' },
  { name: 'nodes', resource: 'node', url: '/v1/catalog/nodes?stale' },
  // There may be too many to list. Each folder says whether it is filtered.
  { name: 'keys', resource: 'key' },
];

/** @type {Map<string, {allowed?: boolean, version: string}>} By question, as JSON. */
const decisions = new Map();
/** @type {Question[]} */
const queue = [];

addEventListener(TOKEN_EVENT, () => {
  decisions.clear();
  findHiddenResources();
});

/**
 * Returns `undefined` until the agent has decided. The questions of one render share requests.
 * @param {Question['Access']} access
 * @param {Resource} resource
 */
export function isAllowed(access, resource, segment = '') {
  if (!agent.aclEnabled) {
    return true;
  }
  if (isTokenInvalid()) {
    return false;
  }
  // The agent decides by the rules for its own datacenter, which may differ. So the request itself must tell.
  if (isRemote) {
    return true;
  }
  const question = { Resource: resource, Segment: segment, Access: access };
  const key = JSON.stringify(question);
  const decision = decisions.get(key);
  const version = versionOf();
  if (decision?.version !== version) {
    decisions.set(key, Object.assign(decision ?? {}, { version }));
    if (queue.push(question) === 1) {
      queueMicrotask(sendQueue);
    }
  }
  return decision?.allowed;
}

function sendQueue() {
  while (queue.length) {
    decide(queue.splice(0, MAX_QUESTIONS_PER_REQUEST));
  }
}

/**
 * @param {Question[]} questions
 * @returns {Promise<ApiResponse<{Allow: boolean}[]>>}
 */
function authorize(questions) {
  return request('POST', '/v1/internal/acl/authorize', JSON.stringify(questions));
}

/** @param {Question[]} questions */
async function decide(questions) {
  // These entries are discarded if the token changes meanwhile.
  const entries = questions.map((question) => decisions.get(JSON.stringify(question)));
  const response = await authorize(questions);
  noteRefusal(response);
  entries.forEach((decision, index) => {
    if (decision) {
      // If the agent cannot decide now, the request itself will tell.
      decision.allowed = response.json?.[index].Allow ?? !isAclDenial(response);
    }
  });
  scheduleRender();
}

/**
 * @param {Resource} resource
 * @param {string} segment The name of the key, node or service; of a session's node, or an intention's destination.
 * @returns {Permission}
 */
export function writePermission(resource, segment = '') {
  if (!isLive()) {
    return livePermission();
  }
  const allowed = isAllowed('write', resource, segment);
  if (allowed === false) {
    const subject = aclToken ? 'This token' : 'The anonymous token';
    return denied(`${subject} lacks ${resource}:write${segment && ` on “${segment}”`}.`);
  }
  return { allowed: Boolean(allowed), reason: '' };
}

/**
 * Whether any write can succeed now.
 * @returns {Permission}
 */
export function livePermission() {
  const reason = OUTAGE_REASONS[outage() ?? ''] ?? 'The connection is not current.';
  return isLive() ? { allowed: true, reason: '' } : denied(reason);
}

/**
 * @param {string} reason
 * @returns {Permission}
 */
export function denied(reason) {
  return { allowed: false, reason };
}

/** Sets `store.hiddenResources`, and retries while the agent cannot tell. */
export async function findHiddenResources() {
  const token = aclToken;
  const results = await Promise.all(PROBES.map(isHidden));
  if (token !== aclToken) {
    return;
  }
  if (results.includes(undefined)) {
    setTimeout(findHiddenResources, PROBE_RETRY_MS);
    return;
  }
  store.hiddenResources = PROBES.filter((_, index) => results[index]).map((probe) => probe.name);
  scheduleRender();
}

/** @param {{resource: Resource, url?: string}} probe */
async function isHidden({ resource, url }) {
  // The agent reports filtering only to requests with a token. Only a rule for all names covers the empty name.
  if (!aclToken) {
    const { json, status } = await authorize([{ Resource: resource, Segment: '', Access: 'read' }]);
    return status === 403 || (json && !json[0].Allow);
  }
  if (!url) {
    return false;
  }
  const { status, headers, text } = await request('GET', url);
  if (!status || status >= 500) {
    return undefined;
  }
  return isAclDenial({ status, text }) || isFiltered(headers);
}
