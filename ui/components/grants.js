// What a token or role grants: policies, roles, service and node identities, and templated policies.

import { queryAclObjects, queryTemplateNames } from '../api/acl.js';
import { html, inputValue } from '../dom.js';
import { splitNames } from '../format.js';
import { pageUrl, renderImmediately } from '../router.js';
import { datacenter as shownDatacenter } from '../store.js';
import { inputField } from './controls.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject, Grant } from '../api/types.js' */

/**
 * @typedef {object} GrantType
 * @property {'Policies' | 'Roles' | 'ServiceIdentities' | 'NodeIdentities' | 'TemplatedPolicies'} field
 * @property {string} label
 * @property {string[]} inputs The labels of the editor's fields.
 * @property {(grant: Grant) => (string | undefined)[]} toValues
 * @property {(values: string[]) => Grant} fromValues
 * @property {() => (string | undefined)[]} [suggestions] For the first field.
 */

/**
 * One line of the editor. `grant` stays as the API sent it until a field of the line changes.
 * @typedef {{id: string, type: GrantType, grant: Grant, values: string[]}} GrantRow
 */

const DATACENTERS = 'Datacenters (default: all)';

/** @type {GrantType[]} */
const GRANT_TYPES = [
  linkType('Policies', 'policy', 'Policy name'),
  linkType('Roles', 'role', 'Role name'),
  {
    field: 'ServiceIdentities',
    label: 'service identity',
    inputs: ['Service name', DATACENTERS],
    toValues: (grant) => [grant.ServiceName, grant.Datacenters?.join(', ')],
    fromValues: ([name, datacenters]) => ({ ServiceName: name, Datacenters: splitNames(datacenters) }),
  },
  {
    field: 'NodeIdentities',
    label: 'node identity',
    inputs: ['Node name', `Datacenter (default: ${shownDatacenter})`],
    toValues: (grant) => [grant.NodeName, grant.Datacenter],
    fromValues: ([name, datacenter]) => ({ NodeName: name, Datacenter: datacenter || shownDatacenter }),
  },
  {
    field: 'TemplatedPolicies',
    label: 'templated policy',
    inputs: ['Template', 'Name, if it takes one', DATACENTERS],
    toValues: (grant) => [grant.TemplateName, grant.TemplateVariables?.name, grant.Datacenters?.join(', ')],
    fromValues: ([template, name, datacenters]) => ({
      TemplateName: template,
      TemplateVariables: name ? { name } : undefined,
      Datacenters: splitNames(datacenters),
    }),
    suggestions: queryTemplateNames,
  },
];

let lastRowId = 0;

/**
 * @param {'Policies' | 'Roles'} field
 * @param {AclKind} kind
 * @param {string} input
 * @returns {GrantType}
 */
function linkType(field, kind, input) {
  return {
    field,
    label: kind,
    inputs: [input],
    toValues: (grant) => [grant.Name],
    fromValues: ([name]) => ({ Name: name }),
    suggestions: () => (queryAclObjects(kind) ?? []).map((object) => object.Name),
  };
}

/** @param {AclObject} object */
export function grantsOf(object) {
  return GRANT_TYPES.flatMap((type) =>
    (object[type.field] ?? []).map((grant) => {
      const [name, ...details] = type.toValues(grant).filter(Boolean);
      return { type, grant, text: details.length ? `${name} (${details.join('; ')})` : name };
    }),
  );
}

/** @param {AclObject} object */
export function grantTags(object) {
  const tags = grantsOf(object).map(({ type, grant, text }) => {
    const content = [html('span.kind', type.label), ' ', text];
    return grant.ID
      ? html('a.tag', { href: pageUrl('access', type.label, grant.ID) }, content)
      : html('span.tag', content);
  });
  return tags.length ? html('span.tags', tags) : html('span.quiet', 'None');
}

/**
 * @param {GrantType} type
 * @param {Grant} grant
 * @returns {GrantRow}
 */
function newRow(type, grant) {
  return { id: `grant-${++lastRowId}`, type, grant, values: type.toValues(grant).map((value) => value ?? '') };
}

/** @param {AclObject} object */
export function toGrantRows(object) {
  return grantsOf(object).map(({ type, grant }) => newRow(type, grant));
}

/**
 * Omits lines that were left empty.
 * @param {AclKind} kind
 * @param {GrantRow[]} rows
 * @returns {AclObject}
 */
export function fromGrantRows(kind, rows) {
  const filled = rows.filter((row) => row.values.some(Boolean));
  return Object.fromEntries(
    typesOf(kind).map((type) => [type.field, filled.filter((row) => row.type === type).map((row) => row.grant)]),
  );
}

/** @param {AclKind} kind */
function typesOf(kind) {
  return GRANT_TYPES.filter((type) => kind === 'token' || type.field !== 'Roles');
}

/**
 * @param {AclKind} kind
 * @param {GrantRow[]} rows Edited in place.
 */
export function grantEditor(kind, rows) {
  /** @param {GrantType} type */
  const add = (type) => {
    const row = newRow(type, {});
    rows.push(row);
    renderImmediately();
    document.getElementById(row.id)?.querySelector('input')?.focus();
  };
  const types = typesOf(kind);
  const buttons = types.map((type) => html('button', { type: 'button', click: () => add(type) }, `Add ${type.label}`));
  const suggestions = types.map((type) => {
    const options = type.suggestions?.().map((value) => html('option', { value }));
    return html('datalist', { id: type.field }, options);
  });
  return html(
    'fieldset',
    html('legend', 'Permissions'),
    html(
      'div',
      rows.map((row) => rowEditor(row, rows)),
    ),
    html('div.bar', buttons),
    suggestions,
  );
}

/**
 * @param {GrantRow} row
 * @param {GrantRow[]} rows
 */
function rowEditor(row, rows) {
  const { type } = row;
  const inputs = type.inputs.map((label, index) =>
    inputField(label, {
      value: row.values[index],
      list: index === 0 && type.suggestions && type.field,
      input: (event) => {
        row.values[index] = inputValue(event);
        row.grant = type.fromValues(row.values.map((value) => value.trim()));
      },
    }),
  );
  const remove = () => {
    rows.splice(rows.indexOf(row), 1);
    renderImmediately();
  };
  const button = html(
    'button',
    { type: 'button', label: `Remove ${type.label} ${row.values[0]}`, click: remove },
    'Remove',
  );
  return html('div.grant', { id: row.id }, html('span.kind', type.label), inputs, button);
}
