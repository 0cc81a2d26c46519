// Access control: this tab's token, and the lists of tokens, policies and roles.

import { ACL_KINDS, PLURALS, idOf, nameOf, queryAclObjects, queryOwnToken } from '../api/acl.js';
import { isAllowed, writePermission } from '../api/permissions.js';
import { aclToken } from '../api/token.js';
import { disabledReason, searchField, searchIn, writeButton } from '../components/controls.js';
import { loadingPlaceholder, mutedParagraph, mutedText, noMatches, rowLink } from '../components/elements.js';
import { grantTags, grantsOf } from '../components/grants.js';
import { tokenForm } from '../components/sign-in.js';
import { byText, dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { capitalize, formatClockTime } from '../format.js';
import { navigate, pageUrl, queryParameter, urlWithParameter } from '../router.js';
import { currentRefusal, store } from '../store.js';

/** @import { AclKind } from '../api/acl.js' */
/** @import { AclObject } from '../api/types.js' */
/** @import { Column } from '../components/table.js' */

/** @param {string | undefined} plural The list to show. */
export function accessView(plural) {
  const kind = ACL_KINDS.find((candidate) => PLURALS[candidate] === plural) ?? 'token';
  const tabs = ACL_KINDS.map((tab) =>
    html('a', { href: pageUrl('access', PLURALS[tab]), current: tab === kind }, capitalize(PLURALS[tab])),
  );
  return [
    html('h1', 'Access control'),
    mutedParagraph(identity()),
    tokenForm(),
    html('div.tabs', tabs),
    objectList(kind),
  ];
}

function identity() {
  if (!aclToken) {
    return 'This tab has no token. A token is stored until the tab closes.';
  }
  const ownToken = store.connection === 'forbidden' && !store.streamRefusal ? null : queryOwnToken();
  if (ownToken === null && currentRefusal()) {
    return 'The token of this tab could not be checked.';
  }
  if (ownToken === null) {
    return 'The token of this tab is not valid. It may have expired or been deleted.';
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
    idOf(object),
    object.Name,
    object.Description,
    object.AuthMethod,
    ...grantsOf(object).map(({ text }) => text),
  ]);
  const permission = writePermission('acl');
  const create = () => navigate(pageUrl('access', kind, 'create'));
  return [
    html(
      'div.bar',
      searchField(kind === 'policy' ? 'Name, description or ID' : 'Name, description, ID or permission'),
      usedId && html('a.tag', { href: urlWithParameter('uses', '') }, `Linked to ${usedId.slice(0, 8)} ×`),
      writeButton(permission, `New ${kind}`, { click: create }),
      disabledReason(permission),
    ),
    matches.length ? dataTable(matches, columnsOf(kind)) : noMatches(PLURALS[kind]),
  ];
}

/**
 * @param {AclKind} kind
 * @returns {Column<AclObject>[]}
 */
function columnsOf(kind) {
  /** @type {Column<AclObject>} */
  const name = {
    heading: kind === 'token' ? 'Description' : 'Name',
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

/**
 * @param {string} heading
 * @param {'CreateTime' | 'ExpirationTime'} field
 * @returns {Column<AclObject>}
 */
function timeColumn(heading, field) {
  /** @param {AclObject} token */
  const timeOf = (token) => Date.parse(token[field] ?? '') || Number.MAX_SAFE_INTEGER;
  return {
    heading,
    style: 'whole',
    compare: (left, right) => timeOf(left) - timeOf(right),
    cell: (token) => token[field] && mutedText(html('span.narrow', `${heading} `), formatClockTime(token[field])),
  };
}
