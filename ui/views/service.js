// One service: its instances, public addresses, calls, routes, intentions, dependencies and changes.

import { isCallerTrouble } from '../api/callers.js';
import { hasDestination, queryIntentions } from '../api/mesh.js';
import { queryChanges, queryService, queryTopology } from '../api/queries.js';
import { recentChanges } from '../components/change-list.js';
import { copyButton } from '../components/controls.js';
import {
  breadcrumbs,
  mutedParagraph,
  mutedText,
  propertyList,
  resourceLink,
  section,
  shortList,
  textLink,
} from '../components/elements.js';
import { healthLabel, healthOf, ownerOf, troublesOf } from '../components/health.js';
import { instanceTable } from '../components/instance-table.js';
import { defaultNote, intentionDecision, intentionLink } from '../components/intention-table.js';
import { publicationSections } from '../components/publications.js';
import { routeDiagram } from '../components/routes.js';
import { notFound } from '../components/sign-in.js';
import { STATUSES } from '../components/status.js';
import { failureMark, queryTraffic, trafficSection } from '../components/traffic.js';
import { isServiceDown, troubleCards } from '../components/trouble.js';
import { voteSection } from '../components/votes.js';
import { html } from '../dom.js';
import { AGENT_CHECK, pluralize } from '../format.js';
import { pageUrl, withQuery } from '../router.js';
import { datacenterQuery, dnsSuffix, instanceKey, instancesOf, mayBeHidden } from '../store.js';

/** @import { Dependency, Instance, TrafficRow, Trouble } from '../api/types.js' */

const MAX_INTENTIONS = 20;
const MAX_CALLING_NODES = 20;

/** @param {string} name */
export function serviceView(name) {
  const trail = breadcrumbs([pageUrl('services'), 'Services']);
  const instances = instancesOf(name);
  const owner = ownerOf(name, instances);
  const troubles = sharedTroubles(owner, instances);
  const hasVerdict = instances.length > 0 || troubles.length > 0;
  if (!hasVerdict && !isKnown(name)) {
    return [trail, notFound('service', name), publicationSections(name)];
  }
  const details = new Map(
    queryService(name)?.map((entry) => [
      instanceKey({ Node: entry.Node.Node, ID: entry.Service.ID }),
      { registration: entry.Service, checks: entry.Checks },
    ]),
  );
  return [
    trail,
    html('h1', name, ' ', hasVerdict && healthLabel(healthOf(owner))),
    html(
      'p.totals',
      mutedText(summary(instances)),
      copyButton(`${name}.service.${dnsSuffix}`),
      copyButton(
        withQuery(`${location.origin}/v1/health/service/${encodeURIComponent(name)}?passing`, datacenterQuery),
      ),
    ),
    troubleCards(troubles, { isBrief: true }),
    instances.length > 0 &&
      instanceTable(
        instances.map((instance) => ({ ...instance, ...details.get(instanceKey(instance)) })),
        'Node',
        troubles,
      ),
    publicationSections(name),
    trafficSection(name),
    routeDiagram(name),
    voteSection('service', name),
    intentions(name),
    html('div.split.even', recentChanges(name), dependencies(name)),
  ];
}

/**
 * Whether a name without instances and troubles has had instances, or is called.
 * @param {string} name
 */
function isKnown(name) {
  const hadInstances = queryChanges({ kind: 'service', about: name, limit: 1 })?.length;
  return Boolean(hadInstances || queryTraffic(name)?.rows.length);
}

/**
 * The service's troubles, where those that its nodes or instances have in common are one.
 * @param {string} name
 * @param {Instance[]} instances
 * @returns {Trouble[]}
 */
function sharedTroubles(name, instances) {
  const byNode = Map.groupBy(instances, (instance) => instance.Node);
  const all = troublesOf(name);
  // That trouble names the failed agents.
  const distinct = all.some(isServiceDown) ? all.filter((trouble) => trouble.Check !== AGENT_CHECK) : all;
  const asOwn = { Kind: 'service', Health: healthOf(name), Of: instances.length };
  const troubles = distinct.map((trouble) =>
    trouble.Node ? { ...trouble, ...asOwn, Instances: byNode.get(trouble.Node) } : trouble,
  );
  // The servers list each node, and each instance that fails for its callers, by itself.
  const groups = Map.groupBy(troubles, (trouble) =>
    trouble.Node || isCallerTrouble(trouble) ? trouble.Check : trouble,
  );
  return Array.from(groups.values(), (group) => ({
    ...group[0],
    Instances: group.flatMap((trouble) => trouble.Instances ?? []),
  }));
}

/** @param {Instance[]} instances */
function summary(instances) {
  if (!instances.length) {
    return mayBeHidden('nodes') ? 'No visible instances' : 'No instances';
  }
  const groups = Map.groupBy(instances, (instance) => instance.Status);
  const counts = STATUSES.filter((status) => groups.has(status)).map(
    (status) => `${groups.get(status)?.length} ${status === 'maintenance' ? 'in maintenance' : status}`,
  );
  return `${pluralize(instances.length, 'instance')}: ${counts.join(', ')}`;
}

/**
 * Those that name the service, and those for all destinations that may apply to its clients.
 * @param {string} name
 */
function intentions(name) {
  const all = queryIntentions();
  if (!all) {
    return null;
  }
  const own = all.filter((one) => one.SourceName === name || hasDestination(one, name) || hasDestination(one, '*'));
  const { shown, more } = shortList('intentions', own, MAX_INTENTIONS);
  const createUrl = withQuery(pageUrl('intentions', 'create'), new URLSearchParams({ destination: name }));
  return section(
    'Intentions',
    own.length > 0 && propertyList(shown.map((one) => [intentionLink(one), intentionDecision(one)])),
    more,
    defaultNote(name),
    html('p', textLink(createUrl, 'New intention')),
  );
}

/**
 * Downstream services on the left, upstream services on the right.
 * @param {string} name
 */
function dependencies(name) {
  const topology = queryTopology(name);
  const rows = queryTraffic(name)?.rows ?? [];
  const downstreams = withCalls(topology?.Downstreams ?? [], rows, name, 'From');
  const upstreams = withCalls(topology?.Upstreams ?? [], rows, name, 'Service');
  const nodes = shortList('calling nodes', topology?.UnidentifiedNodes ?? [], MAX_CALLING_NODES);
  const callers = [...downstreams.map(dependency), ...nodes.shown.map(callingNode)];
  if (!callers.length && !upstreams.length) {
    return null;
  }
  return section(
    'Dependencies',
    html(
      'div.who',
      callers.length > 0 && [html('div', callers, nodes.more), '→'],
      html('b', name),
      upstreams.length > 0 && ['→', html('div', upstreams.map(dependency))],
    ),
    [...downstreams, ...upstreams].some((service) => service.Probable) &&
      mutedParagraph(
        'Probable: a query came from the node of that caller, but no token, address or sidecar identified it.',
      ),
  );
}

/**
 * The dependencies on one side, each with its reported calls. Those that only the reports show are added.
 * @param {Dependency[]} known
 * @param {TrafficRow[]} rows
 * @param {string} name The service that is shown.
 * @param {'From' | 'Service'} side The field of a row that names the dependency.
 */
function withCalls(known, rows, name, side) {
  const ownSide = side === 'From' ? 'Service' : 'From';
  const own = rows.filter((row) => row[side] && row[ownSide].toLowerCase() === name.toLowerCase());
  const calls = Map.groupBy(own, (row) => row[side].toLowerCase());
  /** @type {Map<string, Dependency>} */
  const services = new Map(known.map((service) => [service.Name.toLowerCase(), service]));
  calls.forEach((group, key) => services.set(key, { Name: services.get(key)?.Name ?? group[0][side] }));
  return Array.from(services, ([key, service]) => ({ ...service, calls: calls.get(key) ?? [] }));
}

/** @param {string} name A node on which no service could be identified as the caller. */
function callingNode(name) {
  return html('p', mutedText('used from '), resourceLink('nodes', name));
}

/** @param {Dependency & {calls: TrafficRow[]}} service */
function dependency({ Name: name, Probable: isProbable, calls }) {
  const isVisible = instancesOf(name).length > 0 || troublesOf(name).length > 0;
  return html(
    isProbable ? 'p.probable' : 'p',
    resourceLink('services', name),
    ' ',
    isVisible ? healthLabel(healthOf(name)) : '(no visible instance)',
    isProbable && mutedText(' (probable)'),
    failureMark(calls),
  );
}
