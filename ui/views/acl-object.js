// One token, policy or role.

import {
  PLURALS,
  deleteAclObject,
  idOf,
  isBuiltIn,
  nameOf,
  queryAclObject,
  queryAclObjects,
  queryOwnToken,
} from '../api/acl.js';
import { denied, isAllowed, writePermission } from '../api/permissions.js';
import { aclToken } from '../api/token.js';
import { aclEditor } from '../components/acl-editor.js';
import {
  actionBar,
  button,
  confirmButton,
  copyButton,
  copyToClipboard,
  reportWrite,
  writeButton,
} from '../components/controls.js';
import {
  breadcrumbs,
  loadingPlaceholder,
  mutedParagraph,
  mutedText,
  propertyList,
  section,
  textLink,
} from '../components/elements.js';
import { grantTags, grantsOf } from '../components/grants.js';
import { tokenForm } from '../components/sign-in.js';
import { html } from '../dom.js';
import { isEditing } from '../drafts.js';
import { capitalize, formatClockTime, pluralize } from '../format.js';
import {
  RENDER_EVENT,
  currentQuery,
  navigate,
  pageUrl,
  scheduleRender,
  urlWithParameter,
  withQuery,
} from '../router.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject } from '../api/types.js' */

/** What the API returns in place of a secret to a token without `acl:write`. */
const REDACTED = '<hidden>';
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i;

/** The view in which the secret was requested. Leaving it hides the secret again. */
let revealedAt = '';

addEventListener(RENDER_EVENT, () => {
  if (revealedAt !== location.href) {
    revealedAt = '';
  }
});

/**
 * @param {AclKind} kind
 * @param {string} id `create` for a new object, as in Consul's URLs.
 */
export function aclObjectView(kind, id) {
  const trail = breadcrumbs([pageUrl('access', PLURALS[kind]), capitalize(PLURALS[kind])]);
  /** @param {AclObject | undefined} stored */
  const editorView = (stored) => [
    trail,
    html('h1', `${id === 'create' ? 'New' : 'Edit'} ${kind}`),
    aclEditor(kind, stored),
  ];
  // What was typed stays, also if its object can no longer be read.
  if (isEditing()) {
    return editorView(undefined);
  }

  const mayRead = isAllowed('read', 'acl');
  if (mayRead === false) {
    return [trail, html('h1', capitalize(kind)), mutedParagraph('This needs a token with acl:read.'), tokenForm()];
  }
  const query = () => (UUID.test(id) ? queryAclObject(kind, id) : null);
  const object = mayRead && (id === 'create' ? {} : query());
  if (object === undefined) {
    return [trail, html('h1', capitalize(kind)), loadingPlaceholder()];
  }
  if (object === null) {
    return [
      trail,
      html('h1', `${capitalize(kind)} not found`),
      mutedParagraph(`No ${kind} has the ID ${id}, or this tab's token may no longer read it.`),
    ];
  }
  if (id === 'create' || currentQuery().has('edit')) {
    return editorView(id === 'create' ? undefined : object);
  }
  return [
    trail,
    html('h1', nameOf(object)),
    html('div.panel', properties(kind, object)),
    actions(kind, object),
    kind === 'policy' && section('Rules', object.Rules ? html('pre.value', object.Rules) : mutedParagraph('None.')),
  ];
}

/**
 * @param {AclKind} kind
 * @param {AclObject} object
 */
function properties(kind, object) {
  if (kind === 'token') {
    return propertyList([
      ['Accessor ID', copyButton(idOf(object))],
      ['Secret ID', secret(object.SecretID ?? REDACTED)],
      ['Permissions', grantTags(object)],
      ['Auth method', object.AuthMethod],
      ['Holder', object.Holder?.Name],
      ['Subject', object.Holder?.Subject],
      ['Scope', object.Local ? 'local' : 'global'],
      ['Created', object.CreateTime && formatClockTime(object.CreateTime)],
      ['Expires', object.ExpirationTime ? formatClockTime(object.ExpirationTime) : 'never'],
    ]);
  }
  return propertyList([
    ['ID', copyButton(idOf(object))],
    ['Description', object.Description],
    kind === 'role' ? ['Permissions', grantTags(object)] : ['Datacenters', datacenters(object)],
    ['Used by', [usersLink('token', object), kind === 'policy' && [', ', usersLink('role', object)]]],
  ]);
}

/**
 * The quotes tell a datacenter that is named `all` from all of them.
 * @param {AclObject} policy
 */
function datacenters({ Datacenters: names }) {
  return names?.length ? `only ${names.map((name) => `“${name}”`).join(', ')}` : 'all';
}

/** @param {string} secretId */
function secret(secretId) {
  if (secretId === REDACTED) {
    return mutedText('Hidden: reading it needs acl:write.');
  }
  const isRevealed = revealedAt === location.href;
  const toggle = () => {
    revealedAt = isRevealed ? '' : location.href;
    scheduleRender();
  };
  return html(
    'span.secret',
    isRevealed && html('code', secretId),
    button(isRevealed ? 'Hide secret' : 'Show secret', toggle),
    button('Copy secret', () => copyToClipboard(secretId, 'the secret')),
  );
}

/**
 * Links to the tokens or roles that are linked to `object` directly.
 * @param {AclKind} kind
 * @param {AclObject} object
 */
function usersLink(kind, object) {
  const users = queryAclObjects(kind)?.filter((user) => grantsOf(user).some(({ grant }) => grant.ID === object.ID));
  const url = withQuery(pageUrl('access', PLURALS[kind]), `uses=${idOf(object)}`);
  return users && textLink(url, pluralize(users.length, kind, PLURALS[kind]));
}

/**
 * @param {AclKind} kind
 * @param {AclObject} object
 */
function actions(kind, object) {
  const mayEdit = writePermission('acl');
  let mayDelete = mayEdit;
  if (mayEdit.allowed && isBuiltIn(object)) {
    mayDelete = denied(`A built-in ${kind} cannot be deleted.`);
  } else if (mayEdit.allowed && kind === 'token' && aclToken && queryOwnToken()?.AccessorID === object.AccessorID) {
    mayDelete = denied('A token cannot delete itself.');
  }
  const action = async () => {
    const response = await deleteAclObject(kind, object);
    reportWrite(response, `${capitalize(kind)} deleted.`);
    if (response.ok) {
      navigate(pageUrl('access', PLURALS[kind]), { replace: true });
    }
  };
  return actionBar(
    mayDelete,
    writeButton(mayEdit, 'Edit', { id: 'edit', click: () => navigate(urlWithParameter('edit', 'true')) }),
    confirmButton(mayDelete, { label: 'Delete', confirmation: `Yes, delete this ${kind}`, action }),
  );
}
