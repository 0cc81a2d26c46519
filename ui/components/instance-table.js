// The instances of a service or of a node.

import { html } from '../dom.js';
import { excerpt, formatAddress, pluralize } from '../format.js';
import { omitMiddle, shortener } from '../names.js';
import { instanceUrl, urlWithParameter } from '../router.js';
import { hasSelectedTag, searchCatalog } from '../search.js';
import { failingChecks } from './checks.js';
import { copyButton, filterChip, searchField } from './controls.js';
import { elapsedTime, nodeName, rowLink } from './elements.js';
import { callerBadge, compareStatus, historyStrip, statusFilter, statusIcon } from './status.js';
import { byText, dataTable } from './table.js';
import { troubleOutput } from './trouble.js';

/** @import { Check, Instance, Registration, Trouble } from '../api/types.js' */

/** @typedef {Instance & {registration?: Registration, checks?: Check[]}} DetailedInstance Details load separately. */

/** Of all tags in a row together. Longer ones are usually settings for other programs, such as Traefik. */
const MAX_TAGS_LENGTH = 18;

/**
 * @param {DetailedInstance[]} instances
 * @param {'Node' | 'Service'} field What tells them apart.
 * @param {Trouble[]} troubles Those above the table, whose outputs it does not repeat.
 */
export function instanceTable(instances, field, troubles) {
  const shownOutputs = new Set(troubles.map((trouble) => excerpt(troubleOutput(trouble))));
  const tagCounts = countTags(instances);
  const byName = byText((/** @type {Instance} */ instance) => `${instance[field]} ${instance.ID}`);
  const tagged = instances.filter(hasSelectedTag).sort(byName);
  const found = searchCatalog(tagged, (instance) => [instance[field], ...searchTerms(instance), versionOf(instance)]);
  const { links, matches } = statusFilter(found);
  const shortId = idShortener(instances);
  const table = dataTable('instances', matches, [
    { heading: 'Status', style: 'icon', compare: compareStatus, cell: (instance) => statusIcon(instance.Status) },
    {
      heading: field,
      style: 'subject line',
      compare: byName,
      cell: (instance) => [
        rowLink(instanceUrl(instance), field === 'Node' ? nodeName(instance.Node) : instance.Service),
        callerBadge([instance]),
        instance.Retained && [' ', html('span.tag', { title: 'Its service is below its minimum.' }, 'retained')],
      ],
    },
    { heading: 'ID', style: 'id', cell: (instance) => copyButton(instance.ID, shortId(instance)) },
    {
      heading: 'Address',
      style: 'address',
      compare: byText(formatAddress),
      cell: (instance) => copyButton(formatAddress(instance), omitMiddle(formatAddress(instance))),
    },
    {
      heading: 'Version',
      style: 'line',
      compare: byText(versionOf),
      cell: versionOf,
      isHidden: !instances.some(versionOf),
    },
    {
      heading: 'Since',
      style: 'whole since',
      compare: (left, right) => (right.Since ?? '').localeCompare(left.Since ?? ''),
      cell: (instance) => [historyStrip(instance), ' ', elapsedTime(instance.Since)],
    },
    {
      heading: 'Failing checks',
      style: 'why line',
      cell: (instance) => failingChecks(checksOf(instance), shownOutputs),
      isHidden: !instances.some((instance) => instance.Check),
    },
    {
      heading: 'Tags',
      style: 'labels line',
      cell: (instance) => tagLinks(instance.Tags, tagCounts),
      isHidden: !tagCounts.size,
    },
  ]);
  return [
    html('div.bar', searchField(`${field}, ID, address, tag or version`), links, filterChip('tag', 'Tag')),
    table,
  ];
}

/**
 * IDs must differ only within a service, since that tells apart the instances of one allocation.
 * @param {Instance[]} instances
 */
function idShortener(instances) {
  const groups = Map.groupBy(instances, (instance) => instance.Service);
  const shorteners = new Map(Array.from(groups, ([name, group]) => [name, shortener(group.map(({ ID: id }) => id))]));
  return (/** @type {Instance} */ instance) => shorteners.get(instance.Service)?.(instance.ID);
}

/** @param {Instance} instance */
export function searchTerms(instance) {
  return [instance.Service, instance.ID, instance.Node, formatAddress(instance), instance.Address, ...instance.Tags];
}

/** @param {DetailedInstance} instance */
function versionOf(instance) {
  return instance.registration?.Meta?.version;
}

/**
 * Until the details have loaded, only the worst check is known.
 * @param {DetailedInstance} instance
 */
function checksOf({ checks, callerCheck, Check: worst, Status }) {
  if (checks) {
    return checks.concat(callerCheck ?? []);
  }
  return worst ? [/** @type {Check} */ ({ ...worst, Status })] : [];
}

/**
 * How many of the instances have each tag.
 * @param {Instance[]} instances
 */
export function countTags(instances) {
  const groups = Map.groupBy(
    instances.flatMap((instance) => instance.Tags),
    (tag) => tag,
  );
  return new Map(Array.from(groups, ([tag, uses]) => [tag, uses.length]));
}

/**
 * The tags that fit, as links that filter the list. Rare ones come first, since they tell instances apart.
 * @param {string[]} tags
 * @param {Map<string, number>} counts
 */
export function tagLinks(tags, counts) {
  /** @type {string[]} */
  const shown = [];
  for (const tag of tags.toSorted((left, right) => (counts.get(left) ?? 0) - (counts.get(right) ?? 0))) {
    if ([...shown, tag].join(' ').length <= MAX_TAGS_LENGTH) {
      shown.push(tag);
    }
  }
  const others = tags.filter((tag) => !shown.includes(tag));
  const links = shown.map((tag) => [html('a.tag', { href: urlWithParameter('tag', tag) }, tag), ' ']);
  const label = shown.length ? `+${others.length}` : pluralize(others.length, 'tag');
  const more = others.length > 0 && html('span.quiet', { title: others.join('\n') }, label);
  return tags.length > 0 && [links, more];
}
