// The start view: what is failing, where, and what has just changed.

import { changeList } from '../components/change-list.js';
import { mutedParagraph, overflowNote, resourceLink, textLink } from '../components/elements.js';
import { troubleCard } from '../components/health.js';
import { compareStatus, groupInstances, instanceCell } from '../components/status.js';
import { html, stableOrder } from '../dom.js';
import { pluralize } from '../format.js';
import { pageUrl } from '../router.js';
import { allInstances, isLive, secondsSince, store } from '../store.js';

/** @import { Instance, Trouble } from '../api/types.js' */
/** @import { InstanceGroup } from '../components/status.js' */

const MAX_TROUBLES = 50;
const MAX_CHANGES = 15;
const RECENT_SECONDS = 600;
const MAX_GRID_SIZE = 40;
const MAX_INSTANCES_PER_CELL = 3;

export function nowView() {
  const instances = allInstances().filter((instance) => instance.Service !== 'consul');
  const { troubles } = store;
  if (!instances.length && !troubles.length) {
    return emptyCatalog();
  }
  const serviceCount = new Set(instances.map((instance) => instance.Service)).size;
  const totals = [
    pluralize(serviceCount, 'service'),
    pluralize(instances.length, 'instance'),
    pluralize(store.nodes.size, 'node'),
  ];
  return [
    html('h1', headline()),
    mutedParagraph(totals.join(', ')),
    html(
      'div.split',
      html('section', { label: 'What is wrong' }, troubles.length ? troubleList(troubles) : healthGrid(instances)),
      html(
        'aside',
        troubles.length > 0 && html('section', html('h2', 'Where'), healthGrid(instances)),
        latestChanges(),
      ),
    ),
  ];
}

function headline() {
  if (store.cluster.LeaderlessSince) {
    return 'No server leads';
  }
  if (store.troubles.length) {
    return `${pluralize(store.troubles.length, 'thing is', 'things are')} wrong`;
  }
  return isLive() ? 'All is well' : 'All was well';
}

function emptyCatalog() {
  if (store.hiddenResources.length) {
    return html('h1', 'Nothing to see');
  }
  const command = `curl -X PUT ${location.origin}/v1/agent/service/register \\\n  -d '{"Name": "web", "Port": 8080}'`;
  return [
    html('h1', 'Nothing is registered yet'),
    html(
      'div.blank',
      'The agent waits for services. Tell it of one:',
      html('pre', command),
      mutedParagraph('It appears here by itself.'),
    ),
  ];
}

/** @param {Trouble[]} troubles */
function troubleList(troubles) {
  return [
    html('ol.troubles', stableOrder(), troubles.slice(0, MAX_TROUBLES).map(troubleCard)),
    overflowNote(troubles, MAX_TROUBLES),
  ];
}

function latestChanges() {
  const changes = store.changes.filter((change) => secondsSince(change.Time) < RECENT_SECONDS);
  return html(
    'section',
    html('h2', 'Last 10 minutes'),
    changeList(changes, MAX_CHANGES),
    textLink(`${pageUrl('changes')}?since=1h`, 'The last hour'),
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
      ? `${pluralize(omitted, 'service is', 'services are')} well`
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
