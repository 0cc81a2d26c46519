// Intentions, discovery chains, and what API gateways publish.

import { request } from './client.js';
import { cachedQuery, cachedResponse } from './queries.js';

/** @import { ApiResponse } from './client.js' */
/** @import { Cached } from './queries.js' */
/** @import { ChainResponse, Intention, Publications } from './types.js' */

const LIST_URL = '/v1/connect/intentions';

/** @returns {Cached<Intention[]>} The highest precedence first. */
export function queryIntentions() {
  return cachedQuery(LIST_URL);
}

/** @returns {Promise<ApiResponse<Intention[]>>} */
function fetchIntentions() {
  return request('GET', LIST_URL);
}

/**
 * Whether the intention's destination is this one. The servers ignore its case, but not that of a source.
 * @param {Intention} intention
 * @param {string} destination
 */
export function hasDestination(intention, destination) {
  return intention.DestinationName.toLowerCase() === destination.toLowerCase();
}

/**
 * What decides about connections to a service that no intention matches.
 * @param {string} destination
 * @returns `allow` or `deny`, once it is known.
 */
export function queryDefaultPolicy(destination) {
  const response = cachedResponse(`${LIST_URL}/match?${new URLSearchParams({ by: 'destination', name: destination })}`);
  return response?.headers?.get('x-lictor-default-intention-policy');
}

/**
 * @param {Intention[]} intentions
 * @param {string} source
 * @param {string} destination
 */
export function findIntention(intentions, source, destination) {
  return intentions.find((one) => !one.SourcePeer && one.SourceName === source && hasDestination(one, destination));
}

/**
 * The API takes the start of a name with slashes for its partition and namespace.
 * @param {Intention} intention
 */
function exactUrl(intention) {
  const [source, destination] = [intention.SourceName, intention.DestinationName].map((name) =>
    name.includes('/') ? `default/default/${name}` : name,
  );
  return `${LIST_URL}/exact?${new URLSearchParams({ source, destination })}`;
}

/**
 * Reads from the leader, bypassing the cache.
 * @param {Intention} intention
 * @returns {Promise<ApiResponse<Intention>>}
 */
export async function fetchIntention({ SourceName: source, DestinationName: destination }) {
  const response = await fetchIntentions();
  const json = findIntention(response.json ?? [], source, destination);
  return response.ok && !json ? { ok: false, status: 404, text: 'There is no such intention.' } : { ...response, json };
}

/**
 * Whether other intentions have the same destination. They share its JWT requirement and, without an ID, its metadata.
 * @param {Intention} intention
 */
export async function hasSiblings(intention) {
  const { json: intentions = [] } = await fetchIntentions();
  return intentions.some((other) => hasDestination(other, intention.DestinationName));
}

/**
 * Whether a write by names erases the IDs of its destination's intentions, as it does below feature level 18.
 * @param {Intention} intention
 */
export async function erasesSiblings(intention) {
  const { json: intentions = [] } = await fetchIntentions();
  if (!intentions.some((other) => other.ID && hasDestination(other, intention.DestinationName))) {
    return false;
  }
  const { json: upgrade } = await request('GET', '/v1/operator/upgrade');
  return upgrade?.FeatureLevel < 18;
}

/**
 * Whether it is saved with an ID and its own metadata. That takes no permissions.
 * @param {Intention} intention
 */
export function isSavedById({ ID: id, Meta: meta, Permissions: permissions, CreateIndex: isStored }) {
  return !permissions?.length && Boolean(id || (meta && !isStored));
}

/**
 * @param {Intention} intention
 * @returns {Promise<ApiResponse<Intention>>} Without a body.
 */
export async function saveIntention(intention) {
  const { ok, status, text } = await writeIntention({ ...intention, JWT: undefined });
  return { ok, status, text };
}

/** @param {Intention} intention Without `JWT`, which belongs to its config entry. */
function writeIntention(intention) {
  if (!isSavedById(intention)) {
    return request('PUT', exactUrl(intention), JSON.stringify({ ...intention, Meta: undefined }));
  }
  const body = JSON.stringify(intention);
  return intention.ID ? request('PUT', `${LIST_URL}/${intention.ID}`, body) : request('POST', LIST_URL, body);
}

/** @param {Intention} intention */
export function deleteIntention(intention) {
  return request('DELETE', intention.ID ? `${LIST_URL}/${intention.ID}` : exactUrl(intention));
}

/**
 * @param {string} service
 * @returns {Cached<ChainResponse>}
 */
export function queryChain(service) {
  return cachedQuery(`/v1/discovery-chain/${encodeURIComponent(service)}`);
}

/**
 * @param {string} service
 * @returns {Cached<Publications>}
 */
export function queryPublications(service) {
  return cachedQuery(`/v1/internal/ui/publications/${encodeURIComponent(service)}`);
}
