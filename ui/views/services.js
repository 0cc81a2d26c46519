// The list of services, filtered by text, status, kind and source.

import { queryMaintenance } from '../api/maintenance.js';
import { filterLinks, searchField, searchIn } from '../components/controls.js';
import { mutedText, noMatches, nodeName, rowLink, textLink } from '../components/elements.js';
import { searchTerms, tagLinks } from '../components/instance-table.js';
import {
  callerBadge,
  compareGroups,
  groupInstances,
  historyStrip,
  statusCounts,
  statusFilter,
  statusIcon,
} from '../components/status.js';
import { byText, dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { compareNames, excerpt } from '../format.js';
import { instanceUrl, pageUrl, queryParameter } from '../router.js';
import { allInstances, vanishedServices } from '../store.js';

/** @import { Check, Instance } from '../api/types.js' */
/** @import { InstanceGroup } from '../components/status.js' */

export function servicesView() {
  const vanished = vanishedServices().map(({ Service: name = '', Status }) => ({ name, Status, instances: [] }));
  const services = [...vanished, ...groupInstances(allInstances())];
  const kind = propertyFilter('kind', services, (instance) => instance.Kind || 'service');
  const source = propertyFilter('source', services, (instance) => instance.Source || 'none');
  const selected = services.filter(kind.accepts).filter(source.accepts);
  const { links, matches } = statusFilter(
    searchIn(selected, (service) => [service.name, ...service.instances.flatMap(searchTerms)]),
  );
  const maintenance = queryMaintenance();
  const table = dataTable(matches, [
    { heading: 'Status', style: 'icon', compare: compareGroups, cell: (service) => statusIcon(service.Status) },
    {
      heading: 'Service',
      style: 'subject',
      compare: byText((service) => service.name),
      cell: ({ name, instances }) => [rowLink(pageUrl('services', name), name), callerBadge(instances)],
    },
    {
      heading: 'Instances',
      compare: (left, right) => left.instances.length - right.instances.length,
      cell: (service) => statusCounts(service.instances),
    },
    { heading: 'Reason', style: 'why', cell: (service) => reason(service, maintenance) },
    {
      heading: 'Last hour',
      style: 'since',
      cell: (service) => service.instances.length > 0 && historyStrip(worstInstance(service)),
    },
    { heading: 'Tags', cell: (service) => tagLinks([...new Set(service.instances.flatMap(({ Tags: tags }) => tags))]) },
  ]);
  return [
    html('h1', 'Services'),
    html('div.bar', searchField('Name, tag, node or address'), links, textLink(pageUrl('intentions'), 'Intentions')),
    (kind.links || source.links) && html('div.bar', kind.links, source.links),
    matches.length ? table : noMatches('services'),
  ];
}

/**
 * Selects the services with an instance that has the value of a query parameter. Has links only if there is a choice.
 * @param {string} parameter
 * @param {InstanceGroup[]} services
 * @param {(instance: Instance) => string} valueOf
 */
function propertyFilter(parameter, services, valueOf) {
  const selected = queryParameter(parameter);
  const values = services.flatMap((service) => [...new Set(service.instances.map(valueOf))]);
  const options = [...Map.groupBy(values, (value) => value)]
    .sort(([left], [right]) => compareNames(left, right))
    .map(([value, members]) => ({ value, label: `${value} (${members.length})` }));
  const isUseful = options.length > 1 || selected !== '';
  return {
    links: isUseful && filterLinks(parameter, [{ value: '', label: `Any ${parameter}` }, ...options], selected),
    accepts: (/** @type {InstanceGroup} */ service) => !selected || service.instances.map(valueOf).includes(selected),
  };
}

/** @param {InstanceGroup} service */
function worstInstance({ instances, Status: status }) {
  return instances.find((instance) => instance.Status === status) ?? instances[0];
}

/**
 * Links to the instance, whose view has the whole output.
 * @param {InstanceGroup} service
 * @param {Check[]} maintenance
 */
function reason(service, maintenance) {
  if (!service.instances.length) {
    return 'No instance left';
  }
  const instance = worstInstance(service);
  const check = instance.Check;
  if (!check) {
    return null;
  }
  const notes = maintenance.find((other) => other.Node === instance.Node && other.CheckID === check.CheckID)?.Notes;
  return html(
    'a.plain',
    { href: instanceUrl(instance) },
    !check.ServiceID && mutedText(nodeName(instance.Node), ': '),
    excerpt(notes || check.Output || check.Name),
  );
}
