// Reads and writes the key/value store. Every write is a check-and-set, so none overwrites a concurrent change.

import { store } from '../store.js';
import { request, serializeJson } from './client.js';
import { cachedQuery, cachedResponse, forgetQuery, periodicVersion } from './queries.js';

/** @import { ApiResponse } from './client.js' */
/** @import { KeyEntry, Lock, TransactionResult } from './types.js' */

/**
 * @typedef {object} Operation
 * @property {'get' | 'cas' | 'delete-cas'} Verb
 * @property {string} Key
 * @property {number} [Index]
 * @property {string | null} [Value]
 * @property {string} [Flags]
 */

const SEARCH_REFRESH_MS = 60_000;
const MAX_TRANSACTION_OPERATIONS = 64;
/** In base64 characters. */
const MAX_TRANSACTION_VALUE_LENGTH = 500_000;

/** @param {string | null | undefined} base64 */
export function decodeBytes(base64) {
  return Uint8Array.from(atob(base64 ?? ''), (character) => character.charCodeAt(0));
}

/**
 * Returns `null` if the value is not UTF-8.
 * @param {string | null | undefined} base64
 */
export function decodeText(base64) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(decodeBytes(base64));
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
export function encodeBytes(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}

/** @param {string} text */
export function encodeText(text) {
  return encodeBytes(new TextEncoder().encode(text));
}

/** @param {string} key */
function endpoint(key) {
  return `/v1/kv/${encodeURIComponent(key)}`;
}

/** @param {string} path A key or a folder. */
export function parentFolder(path) {
  return path.slice(0, path.slice(0, -1).lastIndexOf('/') + 1);
}

/**
 * Ignores writes outside the prefix.
 * @param {string} prefix
 */
function versionBelow(prefix) {
  return [periodicVersion(), store.changes.find((change) => change.Key?.startsWith(prefix))?.Index].join();
}

/**
 * The full names of a folder's keys and subfolders.
 * @param {string} folder
 * @returns {ApiResponse<string[]> | undefined}
 */
export function queryFolder(folder) {
  return cachedResponse(`${endpoint(folder)}?keys&separator=/`, versionBelow(folder));
}

/**
 * The names of all keys below a folder. That can be megabytes, so the writes of others do not refresh it.
 * @param {string} folder
 * @returns {ApiResponse<string[]> | undefined}
 */
export function queryNamesBelow(folder) {
  return cachedResponse(`${endpoint(folder)}?keys`, periodicVersion(SEARCH_REFRESH_MS));
}

/**
 * @param {string} key
 * @returns {ApiResponse<KeyEntry[]> | undefined}
 */
export function queryEntry(key) {
  return cachedResponse(endpoint(key), versionBelow(key), (url) => readEntry(key, url));
}

/**
 * A browser would resolve `.` and `..` in a URL, so a transaction reads the keys with these names.
 * @param {string} key
 * @param {string} url
 * @returns {Promise<ApiResponse<KeyEntry[]>>}
 */
async function readEntry(key, url) {
  if (!/^\.\.?$/.test(key)) {
    return request('GET', url);
  }
  const response = await transact([{ Verb: 'get', Key: key }]);
  const status = /doesn't exist/.test(response.text) ? 404 : response.status;
  return { ...response, status, json: response.ok ? response.json?.Results?.map(({ KV: entry }) => entry) : undefined };
}

/** @param {string} prefix */
function locksEndpoint(prefix) {
  return `/v1/internal/ui/locks/${encodeURIComponent(prefix)}`;
}

/**
 * The locks on the keys below a folder. The servers read all those keys, so the writes of others do not refresh it.
 * @param {string} folder
 * @returns {Lock[]}
 */
export function queryLocks(folder) {
  return cachedQuery(locksEndpoint(folder), periodicVersion()) ?? [];
}

/** @returns {Promise<ApiResponse<Lock[]>>} */
export function fetchLocks() {
  return request('GET', locksEndpoint(''));
}

/** @param {string} key */
export function forgetEntry(key) {
  forgetQuery(endpoint(key));
}

/**
 * Reads from the leader. The cached entry may be older, so it is dropped.
 * @param {string} key
 * @returns {Promise<ApiResponse<KeyEntry>>}
 */
export async function fetchEntry(key) {
  const response = await readEntry(key, endpoint(key));
  forgetEntry(key);
  return { ...response, json: response.json?.[0] };
}

/**
 * @param {string} folder
 * @returns {Promise<ApiResponse<KeyEntry[]>>}
 */
export function fetchFolder(folder) {
  return request('GET', `${endpoint(folder)}?recurse`);
}

/**
 * @param {Pick<Operation, 'Key' | 'Value' | 'Flags'>} entry
 * @param {number} expectedIndex 0 if the key must not exist.
 * @returns {Operation}
 */
export function setOperation({ Key, Value, Flags }, expectedIndex = 0) {
  return { Verb: 'cas', Key, Value, Flags, Index: expectedIndex };
}

/**
 * @param {KeyEntry} entry
 * @returns {Operation}
 */
export function deleteOperation(entry) {
  return { Verb: 'delete-cas', Key: entry.Key, Index: entry.ModifyIndex };
}

/** @param {Operation[]} operations */
function fitsTransaction(operations) {
  return (
    operations.length <= MAX_TRANSACTION_OPERATIONS &&
    operations.every((operation) => (operation.Value?.length ?? 0) <= MAX_TRANSACTION_VALUE_LENGTH)
  );
}

/** @param {Operation} operation */
function describeRace({ Key: key }) {
  return `Another client has changed ${key} meanwhile, so it was left as it is.`;
}

/** @param {Operation[]} operations */
async function transact(operations) {
  /** @type {ApiResponse<TransactionResult>} */
  const response = await request('PUT', '/v1/txn', serializeJson(operations.map((operation) => ({ KV: operation }))));
  const error = response.json?.Errors?.[0];
  const isRace = error?.What.includes('index is stale');
  return {
    ...response,
    text: error && isRace ? describeRace(operations[error.OpIndex]) : error?.What || response.text,
  };
}

/**
 * Applies one operation, if possible in a transaction: only that returns the new index, which undo needs.
 * @param {Operation} operation
 * @returns {Promise<ApiResponse<TransactionResult>>}
 */
export async function applyOperation(operation) {
  if (fitsTransaction([operation])) {
    return transact([operation]);
  }
  const url = `${endpoint(operation.Key)}?cas=${operation.Index}&flags=${operation.Flags ?? 0}`;
  const { ok, text } = await request('PUT', url, decodeBytes(operation.Value));
  return text.startsWith('false') ? { ok: false, text: describeRace(operation) } : { ok, text };
}

/**
 * Applies an operation to as many entries as possible. A batch that is too large, or fails, is split in half.
 * @param {KeyEntry[]} entries
 * @param {(entry: KeyEntry) => Operation} toOperation
 * @returns {Promise<{applied: KeyEntry[], error: string}>} The entries for which it succeeded, and the first error.
 */
export async function applyToEach(entries, toOperation) {
  const operations = entries.map((entry) => toOperation(entry));
  if (operations.length === 0) {
    return { applied: [], error: '' };
  }
  if (operations.length === 1) {
    const { ok, text } = await applyOperation(operations[0]);
    return ok ? { applied: entries, error: '' } : { applied: [], error: text };
  }
  if (fitsTransaction(operations) && (await transact(operations)).ok) {
    return { applied: entries, error: '' };
  }
  const middle = Math.floor(entries.length / 2);
  const firstHalf = await applyToEach(entries.slice(0, middle), toOperation);
  const secondHalf = await applyToEach(entries.slice(middle), toOperation);
  return { applied: [...firstHalf.applied, ...secondHalf.applied], error: firstHalf.error || secondHalf.error };
}
