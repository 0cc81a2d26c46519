// The instances of a service or of a node.

import { html } from '../dom.js';
import { excerpt, formatAddress } from '../format.js';
import { abbreviate, shortener } from '../names.js';
import { instanceUrl, urlWithParameter } from '../router.js';
import { failingChecks } from './checks.js';
import { copyButton, searchField, searchIn } from './controls.js';
import { elapsedTime, noMatches, nodeName, rowLink } from './elements.js';
import { callerBadge, compareStatus, historyStrip, statusFilter, statusIcon } from './status.js';
import { byText, dataTable } from './table.js';

/** @import { Check, Instance, Registration } from '../api/types.js' */

/** @typedef {Instance & {registration?: Registration, checks?: Check[]}} DetailedInstance Details load separately. */

const MAX_TAGS = 3;

/**
 * @param {DetailedInstance[]} instances
 * @param {'Node' | 'Service'} field What tells them apart.
 */
export function instanceTable(instances, field) {
  const byName = byText((/** @type {Instance} */ instance) => `${instance[field]} ${instance.ID}`);
  const found = searchIn(instances, (instance) => [...searchTerms(instance), versionOf(instance)]);
  const { links, matches } = statusFilter(found.toSorted(byName));
  // On a node, the service tells apart the instances of one allocation.
  const shortId = field === 'Node' ? shortener(instances.map((instance) => instance.ID)) : abbreviate;
  const table = dataTable(matches, [
    { heading: 'Status', style: 'icon', compare: compareStatus, cell: (instance) => statusIcon(instance.Status) },
    {
      heading: field,
      style: 'subject',
      compare: byName,
      cell: (instance) => [
        rowLink(instanceUrl(instance), field === 'Node' ? nodeName(instance.Node) : instance.Service),
        callerBadge([instance]),
        instance.Retained && [' ', html('span.tag', { title: 'Its service is below its minimum.' }, 'retained')],
      ],
    },
    { heading: 'ID', style: 'id', cell: ({ ID: id }) => copyButton(id, shortId(id)) },
    {
      heading: 'Address',
      style: 'whole',
      compare: byText(formatAddress),
      cell: (instance) => copyButton(formatAddress(instance)),
    },
    { heading: 'Version', style: 'whole', compare: byText(versionOf), cell: versionOf },
    {
      heading: 'Since',
      style: 'whole since',
      compare: (left, right) => (right.Since ?? '').localeCompare(left.Since ?? ''),
      cell: (instance) => [historyStrip(instance), ' ', elapsedTime(instance.Since)],
    },
    {
      heading: 'Tags and failing checks',
      style: 'details',
      cell: ({ Tags: tags, checks, callerCheck, Check: worst }) => [
        tagLinks(tags),
        checks ? failingChecks(checks.concat(callerCheck ?? [])) : worst && html('p', excerpt(worst.Output)),
      ],
    },
  ]);
  return [
    html('div.bar', searchField(`${field}, ID, address, tag or version`), links),
    matches.length ? table : noMatches('instances'),
  ];
}

/** @param {Instance} instance */
export function searchTerms(instance) {
  return [instance.Service, instance.ID, instance.Node, formatAddress(instance), ...instance.Tags];
}

/** @param {DetailedInstance} instance */
function versionOf(instance) {
  return instance.registration?.Meta?.version;
}

/**
 * Tags that filter the list. Long ones are shortened, as the instance's view has them in full.
 * @param {string[]} tags
 */
export function tagLinks(tags) {
  const links = tags
    .slice(0, MAX_TAGS)
    .map((tag) => html('a.tag', { href: urlWithParameter('q', tag), title: tag }, tag));
  const more = tags.length > MAX_TAGS && html('span.quiet', `+${tags.length - MAX_TAGS}`);
  return tags.length > 0 && html('span.tags.short', links, more);
}
