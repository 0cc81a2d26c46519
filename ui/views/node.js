// One node: its troubles, instances, checks, sessions, metadata and changes.

import { queryNodeChecks, queryNodeSessions } from '../api/queries.js';
import { recentChanges } from '../components/change-list.js';
import { copyButton } from '../components/controls.js';
import { mutedParagraph, mutedText, notFound, rowLink } from '../components/elements.js';
import { instanceTable, maintenanceHint, troubleCard } from '../components/health.js';
import { compareStatus, statusIcon } from '../components/status.js';
import { html } from '../dom.js';
import { lastLine } from '../format.js';
import { agent, allInstances, store } from '../store.js';

/** @import { Check, Session } from '../api/types.js' */

/** @param {string} name */
export function nodeView(name) {
  const node = store.nodes.get(name);
  if (!node) {
    return notFound('node', name);
  }
  const troubles = store.troubles.filter((trouble) => trouble.Node === name);
  const instances = allInstances()
    .filter((instance) => instance.Node === name)
    .sort(compareStatus);
  const checks = queryNodeChecks(name)?.filter((check) => !check.ServiceID);
  const sessions = queryNodeSessions(name) ?? [];
  const hasAgent = checks?.some((check) => check.CheckID === 'serfHealth');
  const metadata = Object.entries(node.Meta ?? {}).map(
    ([key, value]) => value && html('span.tag', `${key} = ${value}`),
  );
  const details = html(
    'div',
    html('h2', 'Its own checks'),
    checks?.length ? checks.map(checkLine) : mutedParagraph('It has none.'),
    sessions.length > 0 && [html('h2.gap', 'Sessions'), sessions.map(sessionLine)],
    html('p.gap', metadata),
    hasAgent && maintenanceHint(),
  );
  return [
    html('h1', name),
    html(
      'p.names',
      copyButton(node.Address),
      copyButton(`${name}.node.${agent.domain}`),
      checks && !hasAgent && mutedText('no agent runs there'),
    ),
    troubles.length > 0 && html('ol.troubles.gap', troubles.map(troubleCard)),
    instanceTable(instances, 'Service', (instance) => rowLink('services', instance.Service)),
    html('div.split.even', details, recentChanges(name)),
  ];
}

/** @param {Check} check */
function checkLine(check) {
  return html('p', statusIcon(check.Status), ' ', check.Name, mutedText(' ', lastLine(check.Output)));
}

/** @param {Session} session */
function sessionLine(session) {
  return html('p', copyButton(session.ID), mutedText(` ${session.Name} ${session.TTL} ${session.Behavior}`));
}
