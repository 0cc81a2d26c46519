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
  return cachedQuery('/v1/acl/token/self');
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
export function fetchAclObject(kind, id) {
  return request('GET', endpoint(kind, id));
}

/**
 * Creates the object if it has no ID, and otherwise replaces all of it.
 * @param {AclKind} kind
 * @param {AclObject} object
 * @returns {Promise<ApiResponse<AclObject>>}
 */
export function saveAclObject(kind, object) {
  return request('PUT', endpoint(kind, idOf(object)), JSON.stringify({ ...object, SecretID: undefined }));
}

/**
 * @param {AclKind} kind
 * @param {AclObject} object
 */
export function deleteAclObject(kind, object) {
  return request('DELETE', endpoint(kind, idOf(object)));
}
