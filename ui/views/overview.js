// The start view: what is failing, where, and what has just changed.

import { queryMaintenance } from '../api/maintenance.js';
import { changeList } from '../components/change-list.js';
import { copyButton } from '../components/controls.js';
import {
  commandNote,
  mutedParagraph,
  mutedText,
  nodeName,
  resourceLink,
  section,
  shortList,
  textLink,
} from '../components/elements.js';
import { fleetMap } from '../components/fleet-map.js';
import { HEALTHS, allServices, healthLabel } from '../components/health.js';
import { statusIcon } from '../components/status.js';
import { paginate } from '../components/table.js';
import { severityOf, troubleCards } from '../components/trouble.js';
import { html } from '../dom.js';
import { describeMaintenance, pluralize, shellQuote } from '../format.js';
import { abbreviate } from '../names.js';
import { instanceUrl, pageUrl, withQuery } from '../router.js';
import {
  actualTroubles,
  allInstances,
  isRemote,
  knownStatus,
  mayBeHidden,
  outage,
  secondsSince,
  SERVERS_SERVICE,
  store,
  isCurrent,
} from '../store.js';

/** @import { Check, Trouble } from '../api/types.js' */
/** @import { Service } from '../components/health.js' */

const MAX_HEADLINE_NAMES = 3;
const MAX_MAINTENANCE = 10;
const MAX_CHANGES = 10;
const RECENT_SECONDS = 600;

export function overviewView() {
  const instances = allInstances();
  const { troubles } = store;
  const workloads = instances.filter((instance) => instance.Service !== SERVERS_SERVICE);
  const maintenance = queryMaintenance();
  if (!workloads.length && !maintenance.length && isAllWell()) {
    return emptyCatalog();
  }
  const services = allServices().filter((service) => !service.isProxy);
  const totals = [
    pluralize(services.length, 'service'),
    pluralize(instances.length, 'instance'),
    pluralize(store.nodes.size, 'node'),
  ];
  return [
    html('h1', headline(services)),
    html('p.totals', mutedText(totals.join(', ')), healthCounts(services)),
    html(
      'div.overview',
      store.nodes.size > 0 && fleetMap(instances),
      (troubles.length > 0 || maintenance.length > 0) &&
        html('div', troubles.length > 0 && troubleList(troubles), maintenanceList(maintenance)),
      latestChanges(),
    ),
  ];
}

/** Replaces the views that would show outdated health. */
export function cutOffView() {
  return [html('h1', 'No server responds'), troubleList(store.troubles)];
}

/** An empty list proves nothing if it is outdated or filtered. */
function isAllWell() {
  return !store.troubles.length && isCurrent() && !mayBeHidden('services') && !mayBeHidden('nodes');
}

/** @param {Service[]} services */
function headline(services) {
  if (outage() === 'leaderless') {
    return 'The cluster has no leader';
  }
  const down = services.filter((service) => service.health === 'down').map((service) => service.name);
  if (down.length) {
    const firstNames = down.slice(0, MAX_HEADLINE_NAMES - 1);
    const others = `${down.length - firstNames.length} more services`;
    const names = down.length > MAX_HEADLINE_NAMES ? [...firstNames, others] : down;
    return `${new Intl.ListFormat('en').format(names)} ${down.length === 1 ? 'is' : 'are'} down`;
  }
  if (!isCurrent()) {
    return 'Status is unknown';
  }
  if (actualTroubles().length) {
    return pluralize(actualTroubles().length, 'trouble');
  }
  return isAllWell() ? 'All is well' : 'Status is incomplete';
}

/**
 * Links to the services of each health.
 * @param {Service[]} services
 */
function healthCounts(services) {
  const groups = Map.groupBy(services, (service) => service.health);
  return HEALTHS.filter((health) => groups.has(health)).map((health) =>
    html(
      'a.plain',
      { href: withQuery(pageUrl('services'), `state=${health}`) },
      healthLabel(health, groups.get(health)?.length),
    ),
  );
}

function emptyCatalog() {
  // The command would register a service in the agent's own datacenter.
  if (isRemote) {
    return html('h1', 'No services are registered');
  }
  const command = `lictor services register -http-addr=${shellQuote(location.origin)} -name=web -port=8080`;
  return [
    html('h1', 'No services are registered'),
    html(
      'div.blank',
      mutedParagraph('Register one, and it appears here at once:'),
      html('p.command', copyButton(command)),
      commandNote(),
    ),
  ];
}

/** @param {Trouble[]} troubles */
function troubleList(troubles) {
  /** @param {Trouble} trouble */
  const isCritical = (trouble) => Number(severityOf(trouble) === 'critical');
  const { visible, pager } = paginate(troubles.toSorted((left, right) => isCritical(right) - isCritical(left)));
  return html('section', { label: 'Troubles' }, troubleCards(visible, { hasPages: Boolean(pager) }), pager);
}

/** @param {Check[]} checks */
function maintenanceList(checks) {
  const { shown, more } = shortList('maintenance', checks, MAX_MAINTENANCE);
  const items = shown.map((check) => {
    const url = instanceUrl({ Service: check.ServiceName, Node: check.Node, ID: check.ServiceID });
    const link = check.ServiceID
      ? textLink(url, [abbreviate(check.ServiceID), ' on ', nodeName(check.Node)])
      : resourceLink('nodes', check.Node);
    return html('li', statusIcon(knownStatus('maintenance')), link, ' ', mutedText(describeMaintenance(check)));
  });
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
