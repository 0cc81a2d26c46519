// The list of services, filtered by text, health, kind and source.

import { queryMaintenance } from '../api/maintenance.js';
import { filterChip, searchField, valueFilter } from '../components/controls.js';
import { mutedText, nodeName, rowLink, textLink } from '../components/elements.js';
import {
  allServices,
  compareServices,
  countPassing,
  healthFilter,
  healthLabel,
  troublesOf,
} from '../components/health.js';
import { countTags, searchTerms, tagLinks } from '../components/instance-table.js';
import { callerBadge, historyStrip, worstStatus } from '../components/status.js';
import { byText, dataTable } from '../components/table.js';
import { html } from '../dom.js';
import { AGENT_CHECK, checkTitle, describeMaintenance, excerpt, withoutRequest } from '../format.js';
import { instanceUrl, pageUrl, queryParameter } from '../router.js';
import { hasSelectedTag, searchCatalog } from '../search.js';
import { isCurrent } from '../store.js';

/** @import { Check } from '../api/types.js' */
/** @import { Service } from '../components/health.js' */

export function servicesView() {
  const services = allServices();
  const kind = valueFilter('kind', services, ({ instances }) => instances.map((one) => one.Kind || 'service'));
  const source = valueFilter('source', services, ({ instances }) => instances.map((one) => one.Source || 'none'));
  const selected = services
    .filter(kind.accepts)
    // A service and its proxies are one, so the proxies are listed only on request.
    .filter((service) => !service.isProxy || queryParameter('kind') || queryParameter('q'))
    .filter(source.accepts)
    .filter((service) => !queryParameter('tag') || service.instances.some(hasSelectedTag));
  const { links, matches } = healthFilter(
    searchCatalog(selected, (service) => [service.name, ...service.instances.flatMap(searchTerms)]),
  );
  const maintenance = queryMaintenance();
  const table = dataTable('services', matches, [
    { heading: 'Status', style: 'icon', compare: compareServices, cell: (service) => healthLabel(service.health) },
    {
      heading: 'Service',
      style: 'subject line',
      compare: byText((service) => service.name),
      cell: ({ name, instances }) => [rowLink(pageUrl('services', name), name), callerBadge(instances)],
    },
    {
      heading: 'Instances',
      style: 'whole',
      compare: (left, right) => left.instances.length - right.instances.length,
      cell: instanceCount,
    },
    { heading: 'Reason', style: 'why line', cell: (service) => reason(service, maintenance) },
    {
      heading: 'Last hour',
      style: 'since',
      cell: (service) => service.instances.length > 0 && historyStrip(worstInstance(service)),
    },
    { heading: 'Tags', style: 'labels line', cell: serviceTags },
  ]);
  return [
    html('h1', 'Services'),
    html(
      'div.bar',
      searchField('Name, tag, node or address'),
      links,
      filterChip('tag', 'Tag'),
      textLink(pageUrl('intentions'), 'Intentions'),
    ),
    (kind.links || source.links) && html('div.bar', kind.links, source.links),
    table,
  ];
}

/** @param {Service} service */
function instanceCount(service) {
  const total = service.instances.length;
  if (!total) {
    return 'none';
  }
  return isCurrent() ? `${countPassing(service)} of ${total} passing` : `${total} unknown`;
}

/** @param {Service} service */
function serviceTags({ instances }) {
  const counts = countTags(instances);
  return tagLinks([...counts.keys()], counts);
}

/** @param {Service} service */
function worstInstance({ instances }) {
  const status = worstStatus(instances);
  return instances.find((instance) => instance.Status === status) ?? instances[0];
}

/**
 * Links to the instance, whose view has the whole output.
 * @param {Service} service
 * @param {Check[]} maintenance
 */
function reason(service, maintenance) {
  const instance = worstInstance(service);
  const check = instance?.Check;
  const trouble = troublesOf(service.name).at(0);
  // Maintenance is the reason only if nothing else is wrong.
  if (!check || (instance.Status === 'maintenance' && service.health === 'degraded')) {
    return (
      trouble &&
      html('span', { title: trouble.Output }, trouble.Check, trouble.Output && mutedText(': ', excerpt(trouble.Output)))
    );
  }
  const planned = maintenance.find((other) => other.Node === instance.Node && other.CheckID === check.CheckID);
  const title = checkTitle(check.Name, instance.Status);
  const text = check.Name === AGENT_CHECK ? title : (planned && describeMaintenance(planned)) || check.Output || title;
  return html(
    'a.plain',
    { href: instanceUrl(instance), title: text },
    !check.ServiceID && mutedText(nodeName(instance.Node), ': '),
    excerpt(withoutRequest(text)),
  );
}
