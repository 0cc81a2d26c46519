// Intentions and discovery chains.

import { request } from './client.js';
import { cachedQuery } from './queries.js';

/** @import { ApiResponse } from './client.js' */
/** @import { Cached } from './queries.js' */
/** @import { ChainResponse, Intention } from './types.js' */

const LIST_URL = '/v1/connect/intentions';

/** @returns {Cached<Intention[]>} The highest precedence first. */
export function queryIntentions() {
  return cachedQuery(LIST_URL);
}

/** @returns {Promise<ApiResponse<Intention[]>>} */
export function fetchIntentions() {
  return request('GET', LIST_URL);
}

/**
 * @param {Intention[]} intentions
 * @param {string} source
 * @param {string} destination
 */
export function findIntention(intentions, source, destination) {
  return intentions.find((one) => !one.SourcePeer && one.SourceName === source && one.DestinationName === destination);
}

/** @param {Intention} intention */
export function namesQuery({ SourceName: source, DestinationName: destination }) {
  return new URLSearchParams({ source, destination }).toString();
}

/**
 * The fields that the UI edits, as JSON.
 * @param {Intention} intention
 */
export function editedFields({ Action, Permissions, Description }) {
  return JSON.stringify({ SourceType: 'consul', Action, Permissions, Description });
}

/** @param {Intention} intention */
export function saveIntention(intention) {
  return request('PUT', `/v1/connect/intentions/exact?${namesQuery(intention)}`, editedFields(intention));
}

/** @param {Intention} intention */
export function deleteIntention(intention) {
  return request('DELETE', `/v1/connect/intentions/exact?${namesQuery(intention)}`);
}

/**
 * @param {string} service
 * @returns {Cached<ChainResponse>}
 */
export function queryChain(service) {
  return cachedQuery(`/v1/discovery-chain/${encodeURIComponent(service)}`);
}
