// Sends HTTP requests with this tab's ACL token.

/**
 * @template T
 * @typedef {object} ApiResponse
 * @property {boolean} ok
 * @property {number} [status] Absent if the agent did not respond.
 * @property {Headers} [headers]
 * @property {T} [json] The body, if it is a JSON object or array.
 * @property {string} text The body, or an error message.
 */

const TOKEN_STORAGE_KEY = 'lictorToken';

export const aclToken = sessionStorage.getItem(TOKEN_STORAGE_KEY);

/**
 * Stores the token until the tab is closed. It applies from the next page load.
 * @param {string} secret
 */
export function saveToken(secret) {
  sessionStorage.setItem(TOKEN_STORAGE_KEY, secret);
}

/**
 * @param {string} url
 * @param {RequestInit} options
 */
export async function fetchWithToken(url, options) {
  const headers = new Headers(options.headers);
  if (aclToken) {
    headers.set('X-Consul-Token', aclToken);
  }
  return fetch(url, { ...options, headers });
}

/**
 * Sends a request. Never rejects.
 * @template T
 * @param {'GET' | 'PUT' | 'POST'} method
 * @param {string} url
 * @param {BodyInit} [body]
 * @returns {Promise<ApiResponse<T>>}
 */
export async function request(method, url, body) {
  try {
    const response = await fetchWithToken(url, { method, body });
    const { ok, status, headers } = response;
    const text = await response.text();
    const json = /^[[{]/.test(text) ? /** @type {T} */ (parseJson(text)) : undefined;
    return { ok, status, headers, json, text };
  } catch {
    return { ok: false, text: 'No answer: the outcome is unknown.' };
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

/** Returns the kinds of data that ACLs may hide from this tab. */
export async function findHiddenResources() {
  const probes = {
    services: '/v1/catalog/services?stale',
    nodes: '/v1/catalog/nodes?stale',
    keys: '/v1/kv/?keys&stale',
  };
  // The agent reports filtering only to requests with a token.
  if (!aclToken) {
    return Object.keys(probes);
  }
  const hidden = Object.entries(probes).map(async ([name, url]) => {
    const { ok, headers } = await request('GET', url);
    return ok && !headers?.has('x-consul-results-filtered-by-acls') ? [] : [name];
  });
  return (await Promise.all(hidden)).flat();
}
