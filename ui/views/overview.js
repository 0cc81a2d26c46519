// The start view: what is failing, where, and what has just changed.

import { queryMaintenance } from '../api/maintenance.js';
import { changeList } from '../components/change-list.js';
import {
  mutedParagraph,
  mutedText,
  nodeName,
  overflowNote,
  resourceLink,
  section,
  textLink,
} from '../components/elements.js';
import { compareStatus, groupInstances, instanceCell, statusIcon } from '../components/status.js';
import { paginate } from '../components/table.js';
import { troubleCard } from '../components/trouble.js';
import { html, stableOrder } from '../dom.js';
import { pluralize } from '../format.js';
import { abbreviate } from '../names.js';
import { instanceUrl, pageUrl, withQuery } from '../router.js';
import { allInstances, isRemote, mayBeHidden, problems, secondsSince, store, troublesAreCurrent } from '../store.js';

/** @import { Check, Instance, Trouble } from '../api/types.js' */
/** @import { InstanceGroup } from '../components/status.js' */

const MAX_MAINTENANCE = 10;
const MAX_CHANGES = 10;
const RECENT_SECONDS = 600;
const MAX_GRID_SIZE = 40;
const MAX_INSTANCES_PER_CELL = 3;

export function overviewView() {
  const instances = allInstances();
  const { troubles } = store;
  const workloads = instances.filter((instance) => instance.Service !== 'consul');
  const maintenance = queryMaintenance();
  if (!workloads.length && !maintenance.length && isAllWell()) {
    return emptyCatalog();
  }
  const totals = [
    pluralize(new Set(instances.map((instance) => instance.Service)).size, 'service'),
    pluralize(instances.length, 'instance'),
    pluralize(store.nodes.size, 'node'),
  ];
  const grid = workloads.length > 0 && section('Instances by node', healthGrid(instances));
  return [
    html('h1', headline()),
    mutedParagraph(totals.join(', ')),
    html(
      'div.split',
      html('div', troubles.length > 0 ? troubleList(troubles) : grid, maintenanceList(maintenance)),
      html('div', troubles.length > 0 && grid, latestChanges()),
    ),
  ];
}

/** Replaces the views that would show outdated health. */
export function cutOffView() {
  return [html('h1', 'No server responds'), troubleList(store.troubles)];
}

/** An empty list proves nothing if it is outdated or filtered. */
function isAllWell() {
  return !store.troubles.length && troublesAreCurrent() && !mayBeHidden('services') && !mayBeHidden('nodes');
}

function headline() {
  if (store.cluster.LeaderlessSince) {
    return 'The cluster has no leader';
  }
  if (problems().length) {
    return pluralize(problems().length, 'problem');
  }
  if (isAllWell()) {
    return 'All is well';
  }
  return troublesAreCurrent() ? 'Status is incomplete' : 'Status is unknown';
}

function emptyCatalog() {
  // The command would register a service in the agent's own datacenter.
  if (isRemote) {
    return html('h1', 'No services are registered');
  }
  const command = `curl -X PUT ${location.origin}/v1/agent/service/register \\\n  -d '{"Name": "web", "Port": 8080}'`;
  return [
    html('h1', 'No services are registered'),
    html('div.blank', mutedParagraph('Register one, and it appears here at once:'), html('pre.value', command)),
  ];
}

/** @param {Trouble[]} troubles */
function troubleList(troubles) {
  const { visible, pager } = paginate(troubles);
  return html('section', { label: 'Problems' }, html('ol.cards', stableOrder(), visible.map(troubleCard)), pager);
}

/** @param {Check[]} checks */
function maintenanceList(checks) {
  const items = checks.slice(0, MAX_MAINTENANCE).map((check) => {
    const url = instanceUrl({ Service: check.ServiceName, Node: check.Node, ID: check.ServiceID });
    const link = check.ServiceID
      ? textLink(url, [abbreviate(check.ServiceID), ' on ', nodeName(check.Node)])
      : resourceLink('nodes', check.Node);
    return html('li', statusIcon('maintenance'), link, ' ', mutedText(check.Notes));
  });
  const more = overflowNote(checks, MAX_MAINTENANCE);
  const links = mutedParagraph(
    textLink(withQuery(pageUrl('services'), 'state=maintenance'), 'All services'),
    ' and ',
    textLink(withQuery(pageUrl('nodes'), 'state=maintenance'), 'nodes'),
    ' in maintenance',
  );
  return items.length > 0 && section('In maintenance', html('ul.cards', items), more && [more, links]);
}

function latestChanges() {
  const changes = store.changes.filter((change) => secondsSince(change.Time) < RECENT_SECONDS);
  return section(
    'Changes in the last 10 minutes',
    changeList(changes.slice(0, MAX_CHANGES)),
    textLink(withQuery(pageUrl('changes'), 'since=1h'), 'All changes of the last hour'),
  );
}

/**
 * A row for each service and a column for each node. A large cluster shows only the unhealthy ones.
 * @param {Instance[]} instances
 */
function healthGrid(instances) {
  const allServices = groupInstances(instances, 'Service');
  let services = allServices;
  let nodes = groupInstances(instances, 'Node').map((node) => node.name);
  if (services.length > MAX_GRID_SIZE || nodes.length > MAX_GRID_SIZE) {
    services = services.filter((service) => service.Status !== 'passing').slice(0, MAX_GRID_SIZE);
    const unhealthy = services
      .flatMap((service) => service.instances)
      .filter((instance) => instance.Status !== 'passing');
    nodes = [...new Set(unhealthy.map((instance) => instance.Node))].slice(0, MAX_GRID_SIZE);
  }
  const omitted = allServices.length - services.length;
  const note =
    services.length < MAX_GRID_SIZE
      ? `${pluralize(omitted, 'service is', 'services are')} passing`
      : `and ${omitted} more`;
  return [services.length > 0 && html('div.scroll', gridTable(services, nodes)), omitted > 0 && mutedParagraph(note)];
}

/**
 * @param {InstanceGroup[]} services
 * @param {string[]} nodes
 */
function gridTable(services, nodes) {
  const headings = nodes.map((node) => html('th', { scope: 'col' }, resourceLink('nodes', node)));
  const rows = services.map((service) => {
    const cells = nodes.map((node) => {
      const instances = service.instances.filter((instance) => instance.Node === node).sort(compareStatus);
      return html('td', instances.slice(0, MAX_INSTANCES_PER_CELL).map(instanceCell));
    });
    return html('tr', html('th', { scope: 'row' }, resourceLink('services', service.name)), cells);
  });
  return html('table.grid', html('thead', html('tr', html('td'), headings)), html('tbody', rows));
}
