// Access control: this tab's token, and the lists of tokens, policies, roles and invitations.

import { ACL_KINDS, PLURALS, idOf, nameOf, queryAclObjects, queryInvitations, queryOwnToken } from '../api/acl.js';
import { isAllowed, writePermission } from '../api/permissions.js';
import { aclToken } from '../api/token.js';
import { actionBar, copyButton, searchField, writeButton } from '../components/controls.js';
import { commandNote, loadingPlaceholder, mutedParagraph, mutedText, rowLink } from '../components/elements.js';
import { grantTags, grantsOf } from '../components/grants.js';
import { tokenForm } from '../components/sign-in.js';
import { byText, dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { capitalize, formatClockTime, pluralize } from '../format.js';
import { navigate, pageUrl, queryParameter, urlWithParameter, withQuery } from '../router.js';
import { searchIn } from '../search.js';
import { currentRefusal, isTokenInvalid } from '../store.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject, Invitation } from '../api/types.js' */
/** @import { Column } from '../components/table.js' */

const INVITATIONS = 'invitations';

/** @type {Column<Invitation>[]} */
const INVITATION_COLUMNS = [
  { heading: 'For', style: 'subject', compare: byText(inviteeOf), cell: inviteeLink },
  { heading: 'ID', cell: (invitation) => copyButton(invitation.ID) },
  {
    heading: 'Services',
    cell: (invitation) =>
      invitation.Services.map((name) => [html('a.tag', { href: pageUrl('services', name) }, name), ' ']),
  },
  {
    heading: 'Status',
    style: 'whole',
    compare: byText((invitation) => invitation.Status),
    cell: (invitation) => invitation.Status,
  },
  {
    heading: 'Enrolled',
    style: 'whole',
    compare: (left, right) => left.Machines - right.Machines,
    cell: (invitation) => pluralize(invitation.Machines, 'machine'),
  },
  timeColumn('Created', 'CreateTime'),
  timeColumn('Expires', 'ExpirationTime'),
];

/** @param {string | undefined} plural The list to show. */
export function accessView(plural) {
  const kind = ACL_KINDS.find((candidate) => PLURALS[candidate] === plural) ?? 'token';
  const selected = plural === INVITATIONS ? plural : PLURALS[kind];
  const tabs = [...Object.values(PLURALS), INVITATIONS].map((tab) =>
    html('a', { href: pageUrl('access', tab), current: tab === selected }, capitalize(tab)),
  );
  return [
    html('h1', 'Access control'),
    mutedParagraph(identity()),
    tokenForm(),
    html('div.tabs', tabs),
    selected === INVITATIONS ? invitationList() : objectList(kind),
  ];
}

function identity() {
  if (!aclToken) {
    return 'This tab has no token. A token is stored until the tab closes.';
  }
  const ownToken = isTokenInvalid() ? null : queryOwnToken();
  if (ownToken === null && currentRefusal()) {
    return 'The token of this tab could not be checked.';
  }
  if (ownToken === null) {
    return 'The token of this tab is not valid. It may have expired or been deleted.';
  }
  if (ownToken?.Holder) {
    const end = formatClockTime(ownToken.ExpirationTime ?? '');
    return ['You are signed in as ', html('b', ownToken.Holder.Name), `, until ${end} or until this tab closes.`];
  }
  return ['This tab uses the token ', html('b', ownToken ? nameOf(ownToken) : '…'), ' until it closes.'];
}

/** @param {AclKind} kind */
function objectList(kind) {
  const mayRead = isAllowed('read', 'acl');
  const objects = mayRead ? queryAclObjects(kind) : undefined;
  if (objects === null && currentRefusal()) {
    return html('p.empty', `The agent refused to list the ${PLURALS[kind]}.`);
  }
  if (mayRead === false || objects === null) {
    return html('p.empty', `Listing ${PLURALS[kind]} needs a token with acl:read.`);
  }
  if (!objects) {
    return loadingPlaceholder();
  }
  const usedId = queryParameter('uses');
  const users = objects.filter((object) => !usedId || grantsOf(object).some(({ grant }) => grant.ID === usedId));
  // Secrets are not searched, because the search text is part of the URL.
  const matches = searchIn(users, (object) => [
    nameOf(object),
    idOf(object),
    object.Description,
    object.AuthMethod,
    object.Holder?.Subject,
    ...grantsOf(object).map(({ text }) => text),
  ]);
  const permission = writePermission('acl');
  const create = () => navigate(pageUrl('access', kind, 'create'));
  return [
    actionBar(
      permission,
      searchField(kind === 'policy' ? 'Name, description or ID' : 'Name, description, ID or permission'),
      usedId && html('a.tag', { href: urlWithParameter('uses', '') }, `Linked to ${usedId.slice(0, 8)} ×`),
      writeButton(permission, `New ${kind}`, { click: create }),
    ),
    dataTable(PLURALS[kind], matches, columnsOf(kind)),
  ];
}

/**
 * @param {AclKind} kind
 * @returns {Column<AclObject>[]}
 */
function columnsOf(kind) {
  /** @type {Column<AclObject>} */
  const name = {
    heading: kind === 'token' ? 'Holder or description' : 'Name',
    style: 'subject',
    compare: byText(nameOf),
    cell: (object) => rowLink(pageUrl('access', kind, idOf(object)), nameOf(object)),
  };
  const permissions = { heading: 'Permissions', style: 'why', cell: grantTags };
  if (kind === 'token') {
    return [
      name,
      { heading: 'Accessor ID', style: 'whole', cell: (token) => html('code', `…${idOf(token).slice(-8)}`) },
      permissions,
      timeColumn('Created', 'CreateTime'),
      timeColumn('Expires', 'ExpirationTime'),
    ];
  }
  /** @type {Column<AclObject>} */
  const description = { heading: 'Description', cell: (object) => mutedText(object.Description) };
  return kind === 'role' ? [name, description, permissions] : [name, description];
}

function invitationList() {
  const mayRead = isAllowed('read', 'acl');
  if (mayRead === false) {
    return html('p.empty', 'Listing invitations needs a token with acl:read.');
  }
  const response = mayRead && queryInvitations();
  if (!response) {
    return loadingPlaceholder();
  }
  if (!response.ok) {
    return html('p.empty', `The agent refused to list the invitations: ${response.text}`);
  }
  if (!response.json?.length) {
    return html(
      'div.empty',
      'No invitations are stored. To invite a group named web, run ',
      html('code', 'lictor secure join-token -group=web'),
      commandNote(),
    );
  }
  const matches = searchIn(response.json, (invitation) => [
    inviteeOf(invitation),
    invitation.ID,
    invitation.Status,
    ...invitation.Services,
  ]);
  return [
    html('div.bar', searchField('Group, node, ID, service or status')),
    dataTable(INVITATIONS, matches, INVITATION_COLUMNS),
    mutedParagraph(
      'Signed invitations are not listed. To revoke a stored one, run ',
      html('code', 'lictor secure revoke -invitation=ID'),
    ),
    commandNote(),
  ];
}

/** @param {Invitation} invitation */
function inviteeOf(invitation) {
  return invitation.Group ? `group ${invitation.Group}` : `node ${invitation.Node}`;
}

/** @param {Invitation} invitation */
function inviteeLink(invitation) {
  const href = invitation.Group
    ? withQuery(pageUrl('nodes'), new URLSearchParams({ q: `${invitation.Group}-` }))
    : pageUrl('nodes', invitation.Node);
  return [rowLink(href, inviteeOf(invitation)), invitation.NoGossip && [' ', html('span.tag', 'no gossip')]];
}

/**
 * @param {string} heading
 * @param {'CreateTime' | 'ExpirationTime'} field
 * @returns {Column<AclObject | Invitation>}
 */
function timeColumn(heading, field) {
  /** @param {AclObject | Invitation} row */
  const timeOf = (row) => Date.parse(row[field] ?? '') || Number.MAX_SAFE_INTEGER;
  return {
    heading,
    style: 'whole',
    compare: (left, right) => timeOf(left) - timeOf(right),
    cell: (row) => row[field] && mutedText(html('span.narrow', `${heading} `), formatClockTime(row[field])),
  };
}
