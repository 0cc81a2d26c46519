// One node: its troubles, instances, checks, sessions, metadata, maintenance and changes.

import { SHARED_NODE, isWithoutGossip, nodeAddress } from '../api/fleet.js';
import { queryNode, queryNodeSessions } from '../api/queries.js';
import { recentChanges } from '../components/change-list.js';
import { checkList } from '../components/checks.js';
import { copyButton } from '../components/controls.js';
import { breadcrumbs, loadingPlaceholder, mutedText, propertyList, section } from '../components/elements.js';
import { instanceTable } from '../components/instance-table.js';
import { hasAgent, maintenanceSection } from '../components/maintenance.js';
import { endSessionButton, heldLocks } from '../components/sessions.js';
import { notFound } from '../components/sign-in.js';
import { nodeStatuses, statusBadge } from '../components/status.js';
import { troubleCards } from '../components/trouble.js';
import { voteSection } from '../components/votes.js';
import { html } from '../dom.js';
import { hostNameOf } from '../format.js';
import { pageUrl } from '../router.js';
import { dnsSuffix, instancesOn, shortNodeName, store, troublesOn } from '../store.js';

/** @import { Session } from '../api/types.js' */

/** @param {string} name */
export function nodeView(name) {
  const trail = breadcrumbs([pageUrl('nodes'), 'Nodes']);
  const node = store.nodes.get(name);
  const troubles = troublesOn(name);
  const troubleList = troubleCards(troubles);
  if (!node) {
    // An agent that cannot register its node still reports why.
    return [trail, notFound('node', name), troubleList];
  }
  const details = queryNode(name);
  const checks = details?.Checks ?? [];
  const instances = instancesOn(name).map((instance) => ({
    ...instance,
    registration: details?.Services?.find((service) => service.ID === instance.ID),
    checks: details?.Checks?.filter((check) => !check.ServiceID || check.ServiceID === instance.ID),
  }));
  const sessions = queryNodeSessions(name) ?? [];
  const hostName = hostNameOf(node);
  return [
    trail,
    html('h1', `${shortNodeName(name)} `, statusBadge(nodeStatuses()(name))),
    html(
      'p.names',
      shortNodeName(name) !== name && copyButton(name),
      nodeAddress(node) && [copyButton(node.Address), copyButton(`${name}.node.${dnsSuffix}`)],
      hostName && html('span', mutedText('host name '), copyButton(hostName)),
      isWithoutGossip(node) && mutedText('agent without gossip'),
      details && !hasAgent(checks) && mutedText(describeWithoutAgent(name)),
    ),
    troubleList,
    instances.length > 0 && instanceTable(instances, 'Service', troubles),
    voteSection('node', name),
    html(
      'div.split',
      html(
        'div',
        section('Node checks', details ? checkList(checks.filter((check) => !check.ServiceID)) : loadingPlaceholder()),
        sessions.length > 0 && section('Sessions', html('ul.cards', sessions.map(sessionItem))),
        recentChanges(name),
      ),
      html('div', section('Meta', propertyList(Object.entries(node.Meta ?? {}))), maintenanceSection(name, checks)),
    ),
  ];
}

/** @param {Session} session */
function sessionItem(session) {
  const properties = propertyList([
    ['Name', session.Name],
    ['ID', copyButton(session.ID)],
    ['TTL', session.TTL],
    ['Behavior', session.Behavior],
    ['Locks', heldLocks(session)],
  ]);
  return html('li', properties, html('div.bar', endSessionButton(session)));
}

/** @param {string} name */
function describeWithoutAgent(name) {
  return name === SHARED_NODE ? 'instances registered at the shared port' : 'external node, without an agent';
}
