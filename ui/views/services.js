// The list of services, filtered by text and status.

import { filterLinks, searchField, searchText } from '../components/controls.js';
import { MAX_TABLE_ROWS, dataTable, mutedText, noMatches, overflowNote, rowLink } from '../components/elements.js';
import { groupInstances, historyStrip, instanceCells, statusIcon } from '../components/status.js';
import { html } from '../dom.js';
import { formatAddress, lastLine } from '../format.js';
import { queryParameter, urlWithParameter } from '../router.js';
import { allInstances } from '../store.js';

/** @import { Instance } from '../api/types.js' */
/** @import { InstanceGroup } from '../components/status.js' */

const MAX_CELLS = 20;
const MAX_TAGS = 8;
const STATUS_FILTERS = [
  { value: '', label: 'All' },
  { value: 'critical', label: 'Fail' },
  { value: 'warning', label: 'Warn' },
  { value: 'passing', label: 'Well' },
];

export function servicesView() {
  const search = searchText();
  const status = queryParameter('state');
  const matches = groupInstances(allInstances(), 'Service').filter((service) =>
    service.instances.some((instance) => matchesSearch(instance, search)),
  );
  const filters = STATUS_FILTERS.map(({ value, label }) => ({
    value,
    label: `${label} ${withStatus(matches, value).length}`,
  }));
  const services = withStatus(matches, status);
  const rows = services.slice(0, MAX_TABLE_ROWS).map(serviceRow);
  return [
    html('h1', 'Services'),
    html('div.bar', searchField('Name, tag, node or address'), filterLinks('state', filters, status)),
    rows.length
      ? dataTable(rows, { headings: ['Service', 'Instances', 'Why', 'Last hour', 'Tags'], wideColumn: 2 })
      : noMatches('services', search, status),
    overflowNote(services, MAX_TABLE_ROWS, 'services'),
  ];
}

/**
 * @param {Instance} instance
 * @param {string} search
 */
function matchesSearch(instance, search) {
  const terms = [instance.Service, instance.Node, formatAddress(instance), ...instance.Tags];
  return terms.some((term) => term.toLowerCase().includes(search));
}

/**
 * @param {InstanceGroup[]} services
 * @param {string} status Empty for all.
 */
function withStatus(services, status) {
  return services.filter((service) => !status || service.Status === status);
}

/** @param {InstanceGroup} service */
function serviceRow({ name, instances, Status: status }) {
  const worst = instances.find((instance) => instance.Status === status && instance.Check);
  const tags = [...new Set(instances.flatMap((instance) => instance.Tags))].slice(0, MAX_TAGS);
  return [
    [statusIcon(status), ' ', rowLink('services', name)],
    instanceCells(instances, MAX_CELLS),
    worst?.Check && [!worst.Check.ServiceID && mutedText(worst.Node, ': '), lastLine(worst.Check.Output)],
    historyStrip(worst ?? instances[0]),
    tags.map((tag) => html('a.tag', { href: urlWithParameter('q', tag) }, tag)),
  ];
}
