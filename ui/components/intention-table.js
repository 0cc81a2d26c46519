// Intentions as a table.

import { queryDefaultPolicy } from '../api/mesh.js';
import { html } from '../dom.js';
import { pageUrl, withQuery } from '../router.js';
import { describeConditions } from './conditions.js';
import { mutedParagraph, mutedText, rowLink } from './elements.js';
import { byText } from './table.js';

/** @import { HttpPermission, Intention } from '../api/types.js' */
/** @import { Column } from './table.js' */

export const JWT_NOTE = 'it requires a JWT, which no proxy verifies';

/** @param {string} name */
function serviceName(name) {
  return name === '*' ? 'all services' : name;
}

/**
 * The names, as a link to the editor. Only `lictor config write` changes an intention for a peer.
 * @param {Intention} intention
 */
export function intentionLink(intention) {
  const { SourceName: source, DestinationName: destination } = intention;
  const names = `${serviceName(source)} → ${serviceName(destination)}`;
  return intention.SourcePeer
    ? `${names} (from the peer ${intention.SourcePeer})`
    : rowLink(withQuery(pageUrl('intentions', 'edit'), new URLSearchParams({ source, destination })), names);
}

/** @param {string} destination */
export function defaultNote(destination) {
  const policy = queryDefaultPolicy(destination);
  return (
    policy &&
    mutedParagraph(`By default, the mesh ${policy === 'allow' ? 'allows' : 'denies'} what no intention matches.`)
  );
}

/** @param {Intention | HttpPermission} [rule] */
export function requiresJwt(rule) {
  return Boolean(rule?.JWT?.Providers?.length);
}

/** @param {Intention} intention */
export function intentionDecision(intention) {
  if (!intention.Permissions?.length || requiresJwt(intention)) {
    return decisionTag(intention);
  }
  return intention.Permissions.map((permission) =>
    html('div.permission', decisionTag(permission), ' ', describeConditions(permission.HTTP) || 'all requests'),
  );
}

/** @param {Intention | HttpPermission} rule */
function decisionTag(rule) {
  return requiresJwt(rule) && rule.Action !== 'deny'
    ? [html('span.tag.deny', 'deny'), mutedText(` (${JWT_NOTE})`)]
    : html('span', { class: `tag ${rule.Action}` }, rule.Action);
}

/** @type {Column<Intention>[]} */
export const INTENTION_COLUMNS = [
  {
    heading: 'Precedence',
    style: 'whole',
    compare: (left, right) => (right.Precedence ?? 0) - (left.Precedence ?? 0),
    cell: (one) => mutedText(html('span.narrow', 'Precedence '), one.Precedence),
  },
  { heading: 'Services', style: 'subject', compare: byText((one) => one.SourceName), cell: intentionLink },
  { heading: 'Decision', style: 'why', cell: intentionDecision },
  { heading: 'Description', cell: (one) => mutedText(one.Description) },
];
