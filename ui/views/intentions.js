// The list of intentions, and the editor of one.

import { findIntention, queryIntentions } from '../api/mesh.js';
import { livePermission } from '../api/permissions.js';
import { actionBar, searchField, writeButton } from '../components/controls.js';
import { breadcrumbs, loadingPlaceholder, mutedParagraph } from '../components/elements.js';
import { intentionEditor } from '../components/intention-editor.js';
import { INTENTION_COLUMNS, defaultNote } from '../components/intention-table.js';
import { dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { isEditing } from '../drafts.js';
import { navigate, pageUrl, queryParameter } from '../router.js';
import { searchIn } from '../search.js';

/** @param {string | undefined} action `create` or `edit`; the query names the services. */
export function intentionsView(action) {
  return action ? editorView(action === 'create') : listView();
}

function listView() {
  const intentions = queryIntentions();
  const matches = intentions && searchIn(intentions, (one) => [one.SourceName, one.DestinationName, one.Description]);
  const permission = livePermission();
  return [
    breadcrumbs([pageUrl('services'), 'Services']),
    html('h1', 'Intentions'),
    mutedParagraph('Which services of the mesh may connect. Of those that match, the highest precedence decides.'),
    defaultNote(intentions?.at(0)?.DestinationName ?? '*'),
    actionBar(
      permission,
      searchField('Service or description'),
      writeButton(permission, 'New intention', { click: () => navigate(pageUrl('intentions', 'create')) }),
    ),
    dataTable('intentions', matches, INTENTION_COLUMNS),
  ];
}

/** @param {boolean} isNew */
function editorView(isNew) {
  const trail = breadcrumbs([pageUrl('services'), 'Services'], [pageUrl('intentions'), 'Intentions']);
  const [source, destination] = ['source', 'destination'].map(queryParameter);
  if (isNew) {
    return [trail, html('h1', 'New intention'), intentionEditor(undefined, { isNew, destination })];
  }
  const [intentions, names] = [queryIntentions(), `${source} → ${destination}`];
  if (intentions === undefined && !isEditing()) {
    return [trail, html('h1', names), loadingPlaceholder()];
  }
  const intention = findIntention(intentions ?? [], source, destination);
  const absence = mutedParagraph('There is no such intention, or this token may not read it.');
  return [
    trail,
    html('h1', names),
    intention || isEditing() ? intentionEditor(intention, { isNew, destination }) : absence,
  ];
}
