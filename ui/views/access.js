// Access control: this tab's token, and read-only lists of tokens, policies and sessions.

import { aclToken, saveToken } from '../api/client.js';
import { queryAclObject, queryOwnToken, queryPolicies, querySessions, queryTokens } from '../api/queries.js';
import { copyButton, inputField } from '../components/controls.js';
import { dataTable, mutedParagraph, mutedText, overflowNote, resourceLink, textLink } from '../components/elements.js';
import { byId, html } from '../dom.js';
import { pageUrl } from '../router.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { AclToken } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const MAX_ROWS = 200;

export function accessView() {
  const ownToken = aclToken && queryOwnToken();
  const tokens = restrictedTable(queryTokens, (token) => [
    textLink(pageUrl('access', 'token', token.AccessorID), token.Description || token.AccessorID),
    policyLinks(token),
  ]);
  const policies = restrictedTable(queryPolicies, (policy) => [
    textLink(pageUrl('access', 'policy', policy.ID), policy.Name),
    mutedText(policy.Description),
  ]);
  const sessions = restrictedTable(querySessions, (session) => [
    session.Name || session.ID,
    resourceLink('nodes', session.Node),
  ]);
  return [
    html('h1', 'Access'),
    mutedParagraph(
      ownToken ? `This tab speaks as ${ownToken.Description || ownToken.AccessorID}.` : 'This tab has no valid token.',
      ' A token is kept until the tab is closed.',
    ),
    html(
      'form.bar',
      { submit: submitToken },
      inputField('Secret; empty for none', { id: 'token', type: 'password' }),
      html('button.main', 'Use it'),
    ),
    html(
      'div.split.even',
      html('section', html('h2', 'Tokens'), tokens),
      html('section', html('h2', 'Policies'), policies, html('h2.gap', 'Sessions'), sessions),
    ),
  ];
}

/**
 * @param {string} kind `token` or `policy`.
 * @param {string} id
 */
export function aclObjectView(kind, id) {
  const object = queryAclObject(kind, id) ?? {};
  const roles = (object.Roles ?? []).map((role) => html('span.tag', role.Name));
  const identities = (object.ServiceIdentities ?? []).map((identity) =>
    html('span.tag', 'service ', identity.ServiceName),
  );
  return [
    mutedParagraph(textLink(pageUrl('access'), 'All of access control')),
    html('h1', object.Name || object.Description || id),
    mutedParagraph(object.Name && object.Description),
    html('p.names', copyButton(id)),
    object.Rules == null ? html('p', policyLinks(object), roles, identities) : html('pre.value', object.Rules),
  ];
}

/**
 * A table whose data is requested only if the tab has a token.
 * @template T
 * @param {() => Cached<T[]>} query
 * @param {(item: T) => Content[]} toRow
 */
function restrictedTable(query, toRow) {
  const items = aclToken && query();
  if (!items) {
    return mutedParagraph('This tab may not see them.');
  }
  if (!items.length) {
    return mutedParagraph('None.');
  }
  return [dataTable(items.slice(0, MAX_ROWS).map(toRow)), overflowNote(items, MAX_ROWS)];
}

/** @param {Partial<AclToken>} token */
function policyLinks(token) {
  return (token.Policies ?? []).map((policy) =>
    html('a.tag', { href: pageUrl('access', 'policy', policy.ID) }, policy.Name),
  );
}

/** @param {Event} event */
function submitToken(event) {
  event.preventDefault();
  const field = /** @type {HTMLInputElement} */ (byId('token'));
  saveToken(field.value.trim());
  // A full page load discards everything that was read with the previous token.
  location.assign(pageUrl());
}
