// The form that creates or edits a token, a policy or a role.

import { PLURALS, fetchAclObject, idOf, isBuiltIn, saveAclObject } from '../api/acl.js';
import { writePermission } from '../api/permissions.js';
import { editsOf, openDraft } from '../drafts.js';
import { parseDatacenters, parseDuration } from '../parse.js';
import { pageUrl } from '../router.js';
import { formField } from './controls.js';
import { boundInput, boundTextarea, editorForm } from './editor.js';
import { describeGrantRows, fromGrantRows, grantEditor, toGrantRows } from './grants.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject } from '../api/types.js' */
/** @import { Draft } from '../drafts.js' */
/** @import { Editor } from './editor.js' */

/** @typedef {ReturnType<typeof toFields>} Fields */

const RULES_EXAMPLE = 'service_prefix "" {\n  policy = "read"\n}';
const NO_EXPIRY = 'never';

/**
 * @param {AclKind} kind
 * @param {AclObject | undefined} stored Absent for a new object, and for one that can no longer be read.
 */
export function aclEditor(kind, stored) {
  const draft = openDraft((fields) => `${kind} ${fields.Name || fields.Description}`, toFields, stored);
  const { fields, original } = draft;
  const expiry = boundInput(fields, 'ExpirationTTL', 'Expires after', { placeholder: NO_EXPIRY });
  return editorForm(editorOf(kind, original), draft, {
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

/** @param {Draft<AclObject, Fields>} draft */
function toStored(draft) {
  const { Name: name, ExpirationTTL: expiry, Datacenters: datacenters, grants, ...texts } = editsOf(draft);
  return {
    ...draft.original,
    ...texts,
    ...(name !== undefined && { Name: name.trim() }),
    ...(expiry !== undefined && { ExpirationTTL: parseDuration(expiry, NO_EXPIRY) }),
    ...(datacenters !== undefined && { Datacenters: parseDatacenters(datacenters) }),
    ...(grants && fromGrantRows(grants, draft.original ?? {})),
  };
}

/**
 * @param {AclKind} kind
 * @param {AclObject | undefined} original
 * @returns {Editor<AclObject, Fields>}
 */
function editorOf(kind, original) {
  /** @param {AclObject} object */
  const urlOf = (object) => pageUrl('access', kind, idOf(object));
  return {
    noun: kind,
    cancelUrl: original ? urlOf(original) : pageUrl('access', PLURALS[kind]),
    toStored,
    read: async (object) => (idOf(object) ? fetchAclObject(kind, idOf(object)) : { ok: false, status: 404, text: '' }),
    write: (object) => saveAclObject(kind, object),
    urlOf,
    describe: ({ grants, ...texts }) => ({ ...texts, Permissions: describeGrantRows(grants) }),
  };
}
