// Sends HTTP requests with this tab's ACL token, to the datacenter that is shown.

import { withQuery } from '../router.js';
import { datacenterQuery, store } from '../store.js';
import { aclToken } from './token.js';

/** The one request that must succeed whichever datacenter is selected. */
export const DATACENTERS_URL = '/v1/catalog/datacenters';

const TIMEOUT_MS = 60_000;

/**
 * @template T
 * @typedef {object} ApiResponse
 * @property {boolean} ok
 * @property {number} [status] Absent if the agent did not respond.
 * @property {Headers} [headers]
 * @property {T} [json] The body, if it is a JSON object or array.
 * @property {string} text The body, or an error message.
 */

/**
 * @param {string} url
 * @param {RequestInit} options
 */
export async function fetchWithToken(url, options) {
  const headers = new Headers(options.headers);
  if (aclToken) {
    // No secret has other characters, and `fetch` would throw as it does without a connection.
    headers.set('X-Consul-Token', aclToken.replace(/[^ -~]/g, '?'));
  }
  return fetch(url.startsWith(DATACENTERS_URL) ? url : withQuery(url, datacenterQuery), { ...options, headers });
}

/**
 * Sends a request. Never rejects.
 * @template T
 * @param {'GET' | 'PUT' | 'POST' | 'DELETE'} method
 * @param {string} url
 * @param {BodyInit} [body]
 * @returns {Promise<ApiResponse<T>>}
 */
export async function request(method, url, body) {
  if (/\/\.\.?(\/|$)/.test(url.split('?')[0])) {
    return { ok: false, status: 400, text: 'A browser cannot send the names “.” and “..”. Use the command line.' };
  }
  try {
    const response = await fetchWithToken(url, { method, body, signal: AbortSignal.timeout(TIMEOUT_MS) });
    const { ok, status, headers } = response;
    const text = await response.text();
    const json = /^[[{]/.test(text) ? /** @type {T} */ (parseJson(text)) : undefined;
    return { ok, status, headers, json, text };
  } catch {
    return { ok: false, text: 'No response: the outcome is unknown.' };
  }
}

/**
 * Whether the token is invalid or lacks a permission. The agent also responds with 403 to an unknown host name, a
 * blocked endpoint or a forbidden address.
 * @param {{status?: number, text: string}} response
 */
export function isAclDenial({ status, text }) {
  return status === 403 && /ACL not found|lacks permission|^Permission denied$/.test(text.trim());
}

/**
 * Whether ACLs have removed rows from a response. The agent says so only to a request with a token.
 * @param {Headers | undefined} headers
 */
export function isFiltered(headers) {
  return Boolean(headers?.has('x-consul-results-filtered-by-acls'));
}

/**
 * Keeps the reason of any other 403 for the banner.
 * @param {ApiResponse<unknown>} response
 */
export function noteRefusal(response) {
  if (response.status === 403 && !isAclDenial(response)) {
    store.refusal = { text: response.text, time: Date.now() };
  }
}

/**
 * Parses `Flags` as a string, because a JavaScript number cannot hold 64 bits.
 * @param {string} text
 * @returns {unknown}
 */
function parseJson(text) {
  return JSON.parse(text.replace(/("Flags": ?)(\d+)/g, '$1"$2"'));
}

/**
 * The inverse of `parseJson`.
 * @param {object} value
 */
export function serializeJson(value) {
  return JSON.stringify(value).replace(/("Flags":)"(\d+)"/g, '$1$2');
}
