// Reads and writes the key/value store. Every write is a check-and-set, so none overwrites a concurrent change.

import { request, serializeJson } from './client.js';
import { cachedQuery, versionOf } from './queries.js';

/** @import { ApiResponse } from './client.js' */
/** @import { Cached } from './queries.js' */
/** @import { KeyEntry, TransactionResult } from './types.js' */

/**
 * @typedef {object} Operation
 * @property {'cas' | 'delete-cas'} Verb
 * @property {string} Key
 * @property {number} Index
 * @property {string | null} [Value]
 * @property {string} [Flags]
 */

/**
 * @typedef {object} KeyListing
 * @property {boolean} loaded
 * @property {string[]} names
 * @property {boolean} namesOnly Whether there are too many keys to load their values.
 * @property {KeyEntry[]} entries
 * @property {Map<string, string>} values Decoded, by key.
 */

const MAX_KEYS_WITH_VALUES = 200;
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

/** @param {string} text */
export function encodeText(text) {
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));
}

/** @param {string} key */
function endpoint(key) {
  return `/v1/kv/${encodeURIComponent(key)}`;
}

/** @returns {KeyListing} */
export function queryKeys() {
  /** @type {Cached<string[]>} */
  const result = cachedQuery('/v1/kv/?keys', versionOf('key'));
  const names = result ?? [];
  const namesOnly = names.length > MAX_KEYS_WITH_VALUES;
  /** @type {KeyEntry[]} */
  let entries = [];
  if (names.length && !namesOnly) {
    // With `names` as the version, values are reloaded after each reload of the names.
    entries = cachedQuery('/v1/kv/?recurse', names) ?? [];
  }
  const values = new Map(entries.map((entry) => [entry.Key, decodeText(entry.Value) ?? 'binary data']));
  return { loaded: result !== undefined, names, namesOnly, entries, values };
}

/**
 * @param {KeyListing} listing
 * @param {string} key
 */
export function queryEntry(listing, key) {
  if (!listing.names.includes(key)) {
    return undefined;
  }
  /** @type {Cached<KeyEntry[]>} */
  const entries = listing.namesOnly ? cachedQuery(endpoint(key), listing.names) : listing.entries;
  return entries?.find((entry) => entry.Key === key);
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

/** @param {Operation[]} operations */
async function transact(operations) {
  /** @type {ApiResponse<TransactionResult>} */
  const response = await request('PUT', '/v1/txn', serializeJson(operations.map((operation) => ({ KV: operation }))));
  return { ...response, text: response.json?.Errors?.[0].What || response.text };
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
  return text.startsWith('false') ? { ok: false, text: 'The key was changed concurrently.' } : { ok, text };
}

/**
 * Applies an operation to as many entries as possible. A batch that is too large, or fails, is split in half.
 * @param {KeyEntry[]} entries
 * @param {(entry: KeyEntry) => Operation} toOperation
 * @returns {Promise<KeyEntry[]>} The entries for which it succeeded.
 */
export async function applyToEach(entries, toOperation) {
  const operations = entries.map((entry) => toOperation(entry));
  if (operations.length === 0) {
    return [];
  }
  if (operations.length === 1) {
    return (await applyOperation(operations[0])).ok ? entries : [];
  }
  if (fitsTransaction(operations) && (await transact(operations)).ok) {
    return entries;
  }
  const middle = Math.floor(entries.length / 2);
  const firstHalf = await applyToEach(entries.slice(0, middle), toOperation);
  const secondHalf = await applyToEach(entries.slice(middle), toOperation);
  return [...firstHalf, ...secondHalf];
}
