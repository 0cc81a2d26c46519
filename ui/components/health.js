// Health details that several views show: trouble cards and instance tables.

import { html } from '../dom.js';
import { formatAddress, pluralize } from '../format.js';
import { instanceKey, store } from '../store.js';
import { copyButton } from './controls.js';
import { MAX_TABLE_ROWS, dataTable, elapsedTime, mutedText, overflowNote, resourceLink, rowLink } from './elements.js';
import { historyStrip, statusIcon } from './status.js';

/** @import { Instance, Trouble } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const MAX_TROUBLE_INSTANCES = 12;

/**
 * One cause of failures, with everything that it affects.
 * @param {Trouble} trouble
 */
export function troubleCard(trouble) {
  return html(
    'li.trouble',
    statusIcon(trouble.Status),
    troubleHeading(trouble),
    html('pre', trouble.Output || 'It says nothing.'),
    troubleImpact(trouble),
  );
}

/** @param {Trouble} trouble */
function troubleHeading(trouble) {
  const instance = trouble.Instances[0] && store.instances.get(instanceKey(trouble.Instances[0]));
  const extent = trouble.Of ? `${trouble.Instances.length} of ${pluralize(trouble.Of, 'instance')}` : trouble.Kind;
  return html(
    'div.top',
    html('h2', rowLink(trouble.Kind === 'service' ? 'services' : 'nodes', trouble.Service || trouble.Node)),
    mutedText(extent, trouble.Check && `, check “${trouble.Check}”`),
    html(
      'span.age.quiet',
      trouble.Since && 'for ',
      elapsedTime(trouble.Since),
      historyStrip(instance?.Status === trouble.Status ? instance : trouble),
    ),
  );
}

/** @param {Trouble} trouble */
function troubleImpact(trouble) {
  const services = trouble.Touches.map((name, index) => [index > 0 && ', ', resourceLink('services', name)]);
  const dependents = [...trouble.AskedBy, ...trouble.AskedFrom];
  return html(
    'div.at',
    services.length > 0 && html('span', mutedText('touches '), services),
    trouble.Instances.slice(0, MAX_TROUBLE_INSTANCES).map((instance) =>
      html('span', resourceLink('nodes', instance.Node), ' ', copyButton(formatAddress(instance))),
    ),
    overflowNote(trouble.Instances, MAX_TROUBLE_INSTANCES),
    dependents.length > 0 && mutedText('asked for by ', dependents.join(', ')),
  );
}

/**
 * @param {Instance[]} instances
 * @param {string} heading The heading of the first column.
 * @param {(instance: Instance) => Content} linkOf
 */
export function instanceTable(instances, heading, linkOf) {
  const rows = instances
    .slice(0, MAX_TABLE_ROWS)
    .map((instance) => [
      [
        statusIcon(instance.Status),
        ' ',
        linkOf(instance),
        instance.ID !== instance.Service && mutedText(' ', instance.ID),
      ],
      copyButton(formatAddress(instance)),
      historyStrip(instance),
      elapsedTime(instance.Since),
      instance.Check && html('pre', !instance.Check.ServiceID && mutedText('the node: '), instance.Check.Output),
    ]);
  return dataTable(rows, {
    headings: [heading, 'Address', 'Last hour', 'Since', 'What its checks say'],
    wideColumn: 4,
  });
}

/**
 * Offers a command, because only a node's own agent can enable maintenance mode.
 * @param {string} [serviceId] Absent for the whole node.
 */
export function maintenanceHint(serviceId) {
  const flag = serviceId ? ` -service='${serviceId.replaceAll("'", "'\\''")}'` : '';
  return html('p.quiet.gap', 'To take it out of service, run on the node: ', copyButton(`lictor maint -enable${flag}`));
}
