// The list of sessions.

import { querySessions } from '../api/queries.js';
import { copyButton, searchField } from '../components/controls.js';
import { breadcrumbs, resourceLink } from '../components/elements.js';
import { endSessionButton, heldLocks } from '../components/sessions.js';
import { byText, dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { pageUrl } from '../router.js';
import { searchIn } from '../search.js';

/** @import { Session } from '../api/types.js' */
/** @import { Column } from '../components/table.js' */

/** @type {Column<Session>[]} */
const COLUMNS = [
  {
    heading: 'Name',
    style: 'subject',
    compare: byText((session) => session.Name),
    cell: (session) => session.Name || 'unnamed',
  },
  {
    heading: 'Node',
    compare: byText((session) => session.Node),
    cell: (session) => resourceLink('nodes', session.Node),
  },
  { heading: 'ID', cell: (session) => copyButton(session.ID) },
  { heading: 'Locks', cell: heldLocks },
  { heading: 'TTL', style: 'whole', cell: (session) => session.TTL },
  { heading: 'Behavior', style: 'whole', cell: (session) => session.Behavior },
  { heading: 'Action', style: 'action', cell: endSessionButton },
];

export function sessionsView() {
  const sessions = querySessions();
  const matches = sessions && searchIn(sessions, (session) => [session.Name, session.Node, session.ID]);
  return [
    breadcrumbs([pageUrl('keys'), 'Keys']),
    html('h1', 'Sessions'),
    html('div.bar', searchField('Name, node or ID')),
    dataTable('sessions', matches, COLUMNS),
  ];
}
