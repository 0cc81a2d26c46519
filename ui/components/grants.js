// What a token or role grants: policies, roles, service and node identities, and templated policies.

import { queryAclObjects, queryTemplateNames } from '../api/acl.js';
import { isEqual } from '../diff.js';
import { html } from '../dom.js';
import { mergeNamed } from '../merge.js';
import { parseDatacenter, parseDatacenters, parseName } from '../parse.js';
import { pageUrl, renderImmediately } from '../router.js';
import { datacenter as shownDatacenter } from '../store.js';
import { button } from './controls.js';
import { boundInput, rowButton } from './editor.js';

/** @import { Merger } from '../merge.js' */
/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject, Grant } from '../api/types.js' */

/**
 * @typedef {object} GrantType
 * @property {'Policies' | 'Roles' | 'ServiceIdentities' | 'NodeIdentities' | 'TemplatedPolicies'} field
 * @property {string} label
 * @property {string[]} inputs The labels of the editor's fields, which are also their placeholders.
 * @property {(grant: Grant) => (string | undefined)[]} toValues
 * @property {(values: string[]) => Grant} fromValues
 * @property {() => (string | undefined)[]} [suggestions] For the first field.
 */

/** @typedef {{field: GrantType['field'], values: string[]}} GrantRow One line of the editor. */

const DATACENTERS = 'All datacenters';

/** @type {GrantType[]} */
const GRANT_TYPES = [
  linkType('Policies', 'policy', 'Policy name'),
  linkType('Roles', 'role', 'Role name'),
  {
    field: 'ServiceIdentities',
    label: 'service identity',
    inputs: ['Service name', DATACENTERS],
    toValues: (grant) => [grant.ServiceName, grant.Datacenters?.join(', ')],
    fromValues: ([name, datacenters]) => ({ ServiceName: parseName(name), Datacenters: parseDatacenters(datacenters) }),
  },
  {
    field: 'NodeIdentities',
    label: 'node identity',
    inputs: ['Node name', shownDatacenter],
    toValues: (grant) => [grant.NodeName, grant.Datacenter],
    fromValues: ([name, datacenter]) => ({
      NodeName: parseName(name),
      Datacenter: parseDatacenter(datacenter || shownDatacenter),
    }),
  },
  {
    field: 'TemplatedPolicies',
    label: 'templated policy',
    inputs: ['Template', 'Name, if it takes one', DATACENTERS],
    toValues: (grant) => [grant.TemplateName, grant.TemplateVariables?.name, grant.Datacenters?.join(', ')],
    fromValues: ([template, name, datacenters]) => ({
      TemplateName: template,
      TemplateVariables: name ? { name: parseName(name) } : undefined,
      Datacenters: parseDatacenters(datacenters),
    }),
    suggestions: queryTemplateNames,
  },
];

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
function toRow(type, grant) {
  return { field: type.field, values: type.toValues(grant).map((value) => value ?? '') };
}

/** @param {AclObject} object */
export function toGrantRows(object) {
  return grantsOf(object).map(({ type, grant }) => toRow(type, grant));
}

/** @param {GrantRow[]} rows */
export function describeGrantRows(rows) {
  const lines = rows.filter(isFilled).map((row) => `${typeOf(row).label} ${row.values.join(' ')}`.trim());
  return [...new Set(lines)].sort().join('\n');
}

/**
 * Omits lines that were left empty. A line that was not edited keeps its grant as the API sent it.
 * @param {GrantRow[]} rows
 * @param {AclObject} original
 * @returns {AclObject}
 */
export function fromGrantRows(rows, original) {
  /** @param {GrantRow} row */
  const toGrant = (row) =>
    original[row.field]?.find((grant) => isEqual(toRow(typeOf(row), grant), row)) ??
    typeOf(row).fromValues(row.values.map((value) => value.trim()));
  const filled = rows.filter(isFilled);
  const groups = Map.groupBy(filled, (row) => row.field);
  return Object.fromEntries(GRANT_TYPES.map(({ field }) => [field, groups.get(field)?.map(toGrant)]));
}

/** @param {GrantRow} row */
function isFilled(row) {
  return row.values.some((value) => value.trim());
}

/** @param {GrantRow} row */
function typeOf(row) {
  return /** @type {GrantType} */ (GRANT_TYPES.find((type) => type.field === row.field));
}

/**
 * @param {AclKind} kind
 * @param {GrantRow[]} rows Edited in place.
 */
export function grantEditor(kind, rows) {
  /** @param {GrantType} type */
  const add = (type) => {
    rows.push(toRow(type, {}));
    renderImmediately();
    document.querySelector('.grant:last-child')?.querySelector('input')?.focus();
  };
  const types = GRANT_TYPES.filter((type) => kind === 'token' || type.field !== 'Roles');
  const buttons = types.map((type) => button(`Add ${type.label}`, () => add(type)));
  const suggestions = types.map((type) => {
    const options = type.suggestions?.().map((value) => html('option', { value }));
    return html('datalist', { id: type.field }, options);
  });
  const lines = html('div', rows.map(rowEditor));
  return html('fieldset', html('legend', 'Permissions'), lines, html('div.bar', buttons), suggestions);
}

/**
 * @param {GrantRow} row
 * @param {number} position
 * @param {GrantRow[]} rows
 */
function rowEditor(row, position, rows) {
  const type = typeOf(row);
  const inputs = type.inputs.map((label, index) =>
    boundInput(row.values, index, label, { placeholder: label, list: index === 0 && type.suggestions && type.field }),
  );
  const remove = rowButton('Remove', () => rows.splice(position, 1), {
    label: `Remove ${type.label} ${row.values[0]}`,
  });
  return html('div.grant', html('span.kind', type.label), inputs, remove);
}

/**
 * Grants merge as a set, and one that both sides have changed is a conflict.
 * @type {Merger<GrantRow[]>}
 */
export function mergeGrantRows(versions, choose) {
  // The last of several values names the datacenters.
  return mergeNamed(versions, choose, ({ field, values }) =>
    describeGrantRows([{ field, values: values.slice(0, Math.max(values.length - 1, 1)) }]),
  );
}
