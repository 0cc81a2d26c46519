// The form that creates or edits a token, a policy or a role.

import { PLURALS, fetchAclObject, idOf, isBuiltIn, randomId, saveAclObject } from '../api/acl.js';
import { writePermission } from '../api/permissions.js';
import { editsOf, openDraft } from '../drafts.js';
import { mergeSets, mergeText, mergeValues } from '../merge.js';
import { isAllDatacenters, isBlank, parseDatacenters, parseDuration, splitNames } from '../parse.js';
import { pageUrl } from '../router.js';
import { formField } from './controls.js';
import { boundInput, boundTextarea, editorForm } from './editor.js';
import { describeGrantRows, fromGrantRows, grantEditor, mergeGrantRows, toGrantRows } from './grants.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject } from '../api/types.js' */
/** @import { Draft } from '../drafts.js' */
/** @import { Merger } from '../merge.js' */
/** @import { Editor } from './editor.js' */

/** @typedef {ReturnType<typeof toFields>} Fields */

const RULES_EXAMPLE = 'service_prefix "" {\n  policy = "read"\n}';
const NO_EXPIRY = 'never';

/** @type {WeakMap<Draft<AclObject, Fields>, string>} Each save of a new token has the same ID, so none makes a second. */
const accessors = new WeakMap();

/**
 * @param {AclKind} kind
 * @param {AclObject | undefined} stored Absent for a new object, and for one that can no longer be read.
 */
export function aclEditor(kind, stored) {
  const draft = openDraft((fields) => `${kind} ${fields.Name || fields.Description}`, toFields, stored);
  const { fields, original } = draft;
  const expiry = boundInput(fields, 'ExpirationTTL', 'Expires after', { placeholder: NO_EXPIRY });
  return editorForm(editorOf(kind, draft), draft, {
    permission: writePermission('acl'),
    fields: [
      kind !== 'token' && formField('Name', boundInput(fields, 'Name', 'Name', { required: true })),
      formField('Description', boundInput(fields, 'Description', 'Description')),
      kind === 'token' && !original && formField('Expires after, such as 24h or 30d', expiry),
      kind === 'policy' ? policyFields(draft) : grantEditor(kind, fields.grants),
    ],
  });
}

/** @param {Draft<AclObject, Fields>} draft */
function policyFields({ fields, baseline, original }) {
  const readonly = isBuiltIn(original ?? {});
  return [
    formField(
      readonly ? 'Rules (built in, read-only)' : 'Rules (HCL or JSON)',
      boundTextarea(fields, 'Rules', baseline.Rules, { placeholder: RULES_EXAMPLE, readonly }),
    ),
    formField('Datacenters', boundInput(fields, 'Datacenters', 'Datacenters', { placeholder: 'all', readonly })),
  ];
}

/** @param {AclObject} object */
function toFields(object = {}) {
  return {
    Name: object.Name ?? '',
    Description: object.Description ?? '',
    ExpirationTTL: '',
    Rules: object.Rules ?? '',
    Datacenters: object.Datacenters?.join(', ') ?? '',
    grants: toGrantRows(object),
  };
}

/**
 * What a new object has besides its fields. A deleted token returns with its limits, but never with its secret.
 * @param {AclKind} kind
 * @param {Draft<AclObject, Fields>} draft
 * @returns {AclObject}
 */
function newObject(kind, draft) {
  if (kind !== 'token') {
    return {};
  }
  accessors.set(draft, accessors.get(draft) ?? randomId());
  const expiry = isBlank(draft.fields.ExpirationTTL, NO_EXPIRY) ? draft.deleted?.ExpirationTime : undefined;
  return {
    AccessorID: accessors.get(draft),
    Local: draft.deleted?.Local,
    ExpirationTime: expiry,
    ExpirationTTL: parseDuration(draft.fields.ExpirationTTL, NO_EXPIRY),
  };
}

/**
 * @param {AclKind} kind
 * @param {Draft<AclObject, Fields>} draft
 */
function toStored(kind, draft) {
  const { Name: name, Description: description, Rules: rules, Datacenters: datacenters, grants } = editsOf(draft);
  return {
    ...(draft.original ?? newObject(kind, draft)),
    ...(name !== undefined && { Name: name.trim() }),
    ...(description !== undefined && { Description: description }),
    ...(rules !== undefined && { Rules: rules }),
    ...(datacenters !== undefined && { Datacenters: parseDatacenters(datacenters) }),
    ...(grants && fromGrantRows(grants, draft.original ?? {})),
  };
}

/**
 * No names mean all datacenters. That is no set that a merge may shrink, or arrive at.
 * @type {Merger<string>}
 */
function mergeDatacenters(versions, choose, place) {
  const merged = mergeSets(versions.map(splitNames));
  const isSet = merged.length > 0 && versions.every((text) => !isAllDatacenters(text));
  return isSet ? merged.join(', ') : mergeValues(versions, choose, place);
}

/**
 * @param {AclKind} kind
 * @param {Draft<AclObject, Fields>} draft
 * @returns {Editor<AclObject, Fields>}
 */
function editorOf(kind, draft) {
  /** @param {AclObject} object */
  const urlOf = (object) => pageUrl('access', kind, idOf(object));
  const absent = { ok: false, status: 404, text: '' };
  return {
    noun: kind,
    cancelUrl: draft.original ? urlOf(draft.original) : pageUrl('access', PLURALS[kind]),
    mergers: { Rules: mergeText, Datacenters: mergeDatacenters, grants: mergeGrantRows },
    describeItem: (item) => (item?.field ? describeGrantRows([item]) : JSON.stringify(item)),
    toStored: () => toStored(kind, draft),
    read: async (object) =>
      idOf(object) && (draft.original || draft.sent) ? fetchAclObject(kind, idOf(object)) : absent,
    deletionNote: kind === 'token' ? 'It would return with a new ID and a new secret.' : undefined,
    write: (object) => saveAclObject(kind, object),
    urlOf,
    describe: ({ grants, ExpirationTTL: expiry, ...texts }) => ({
      ...texts,
      'Expires after': draft.original ? '' : expiry,
      Permissions: describeGrantRows(grants),
    }),
  };
}
