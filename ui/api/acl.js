// Reads and writes tokens, policies and roles, and reads invitations.

import { request } from './client.js';
import { cachedQuery, cachedResponse } from './queries.js';

/** @import { ApiResponse } from './client.js' */
/** @import { Cached } from './queries.js' */
/** @import { AclObject, Invitation } from './types.js' */

/** @typedef {'token' | 'policy' | 'role'} AclKind */

/** @type {AclKind[]} */
export const ACL_KINDS = ['token', 'policy', 'role'];
export const PLURALS = { token: 'tokens', policy: 'policies', role: 'roles' };

/** The anonymous token and the built-in policies have IDs with this prefix. */
const RESERVED_ID_PREFIX = '00000000-0000-0000-0000-0000000000';
const SELF_URL = '/v1/acl/token/self';
/** As in Consul, the error for an invalid rule prints it as a value of Go. */
const GO_RULE = /&acl\.\w+\{\w+:(".*"), Policy:(".*?")\}/;

/** @param {AclObject} object */
export function idOf(object) {
  return object.AccessorID ?? object.ID ?? '';
}

/** @param {AclObject} object */
export function nameOf(object) {
  return object.Name || object.Holder?.Name || object.Description || idOf(object);
}

/** @param {AclObject} object */
export function isBuiltIn(object) {
  return idOf(object).startsWith(RESERVED_ID_PREFIX);
}

/**
 * @param {AclKind} kind
 * @param {string} id Empty for a new object.
 */
function endpoint(kind, id) {
  return `/v1/acl/${kind}${id && `/${encodeURIComponent(id)}`}`;
}

/** @returns {Cached<AclObject>} */
export function queryOwnToken() {
  return cachedQuery(SELF_URL);
}

/** Deletes this tab's token, which must be that of a login. */
export function logOut() {
  return request('POST', '/v1/acl/logout');
}

/**
 * @param {AclKind} kind
 * @returns {Cached<AclObject[]>}
 */
export function queryAclObjects(kind) {
  return cachedQuery(`/v1/acl/${PLURALS[kind]}${kind === 'token' ? '?holder' : ''}`);
}

/**
 * @param {AclKind} kind
 * @param {string} id
 * @returns {Cached<AclObject>}
 */
export function queryAclObject(kind, id) {
  return cachedQuery(`${endpoint(kind, id)}${kind === 'token' ? '?holder' : ''}`);
}

/** @returns {ApiResponse<Invitation[]> | undefined} */
export function queryInvitations() {
  return cachedResponse('/v1/acl/invitations');
}

export function queryTemplateNames() {
  return Object.keys(cachedQuery('/v1/acl/templated-policies') ?? {});
}

/**
 * Reads from the leader, bypassing the cache.
 * @param {AclKind} kind
 * @param {string} id
 * @returns {Promise<ApiResponse<AclObject>>}
 */
export async function fetchAclObject(kind, id) {
  /** @type {ApiResponse<AclObject>} */
  const response = await request('GET', endpoint(kind, id));
  // The API denies the read of a token that does not exist, in the same words as a read with such a token.
  const isAbsent =
    response.status === 403 && /ACL not found/.test(response.text) && (await request('GET', SELF_URL)).ok;
  return isAbsent ? { ...response, status: 404 } : response;
}

/** A random UUID. `crypto.randomUUID` needs HTTPS. */
export function randomId() {
  const digits = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => (byte % 16).toString(16));
  return digits.join('').replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/**
 * Creates the object if it was never stored, and otherwise replaces all of it.
 * @param {AclKind} kind
 * @param {AclObject} object
 * @returns {Promise<ApiResponse<AclObject>>}
 */
export async function saveAclObject(kind, object) {
  const url = endpoint(kind, object.ModifyIndex ? idOf(object) : '');
  /** @type {ApiResponse<AclObject>} */
  const response = await request('PUT', url, JSON.stringify({ ...object, SecretID: undefined }));
  return { ...response, text: response.text.replace(GO_RULE, 'the rule for $1 has the policy $2') };
}

/**
 * @param {AclKind} kind
 * @param {AclObject} object
 */
export function deleteAclObject(kind, object) {
  return request('DELETE', endpoint(kind, idOf(object)));
}
