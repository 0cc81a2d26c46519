// One instance of a service: its checks, tags, metadata, maintenance and deregistration.

import { request } from '../api/client.js';
import { writePermission } from '../api/permissions.js';
import { queryNode } from '../api/queries.js';
import { checkList } from '../components/checks.js';
import { confirmButton, copyButton, disabledReason, reportWrite } from '../components/controls.js';
import {
  breadcrumbs,
  elapsedTime,
  loadingPlaceholder,
  mutedParagraph,
  propertyList,
  resourceLink,
  section,
} from '../components/elements.js';
import { maintenanceSection } from '../components/maintenance.js';
import { notFound } from '../components/sign-in.js';
import { callerBadge, historyStrip, statusBadge } from '../components/status.js';
import { html } from '../dom.js';
import { formatAddress } from '../format.js';
import { abbreviate } from '../names.js';
import { pageUrl } from '../router.js';
import { instancesOf, shortNodeName } from '../store.js';

/** @import { Instance, Registration } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

/**
 * @param {string} service
 * @param {string} node
 * @param {string} id
 */
export function instanceView(service, node, id) {
  const trail = breadcrumbs([pageUrl('services'), 'Services'], [pageUrl('services', service), service]);
  const instance = instancesOf(service).find((candidate) => candidate.Node === node && candidate.ID === id);
  if (!instance) {
    return [trail, notFound('instance', `${id} on ${node}`, service)];
  }
  const details = queryNode(node);
  const registration = details?.Services?.find((candidate) => candidate.ID === id);
  const checks = (details?.Checks ?? []).concat(instance.callerCheck ?? []);
  /** @param {string} serviceId */
  const checksOf = (serviceId) =>
    details ? checkList(checks.filter((check) => check.ServiceID === serviceId)) : loadingPlaceholder();
  const tags = instance.Tags.map((tag) => html('span.tag', tag));
  return [
    trail,
    html('h1', `${abbreviate(id)} on ${shortNodeName(node)} `, statusBadge(instance.Status), callerBadge([instance])),
    html(
      'div.split',
      html('div', section('Service checks', checksOf(id)), section('Node checks', checksOf(''))),
      html(
        'div',
        section('Instance', properties(instance, registration)),
        section('Tags', tags.length ? html('p.tags', tags) : mutedParagraph('None.')),
        registration && section('Meta', metaList(registration.Meta)),
        maintenanceSection(node, checks, instance),
        deregistrationSection(instance),
      ),
    ),
  ];
}

/** @param {Instance} instance */
function deregistrationSection({ Service, Node, ID }) {
  const permission = writePermission('service', Service);
  const path = `/v1/catalog/instances/${encodeURIComponent(ID)}?node=${encodeURIComponent(Node)}`;
  const action = async () => reportWrite(await request('DELETE', path), 'Instance deregistered.');
  return section(
    'Deregistration',
    mutedParagraph('Removes the instance from the catalog and from its agent. That can take a few seconds.'),
    confirmButton(permission, { label: 'Deregister', confirmation: 'Yes, deregister it', action }),
    disabledReason(permission),
  );
}

/** @param {Registration['Meta']} meta */
function metaList(meta) {
  return propertyList(Object.entries(meta ?? {}).map(([key, value]) => [key, value || '(empty)']));
}

/**
 * @param {Instance} instance
 * @param {Registration | undefined} registration
 */
function properties(instance, registration) {
  const weights = registration?.Weights;
  /** @type {[string, Content][]} */
  const taggedAddresses = Object.entries(registration?.TaggedAddresses ?? {}).map(([name, address]) => [
    `Address (${name})`,
    copyButton(formatAddress(address)),
  ]);
  return propertyList([
    ['ID', copyButton(instance.ID)],
    ['Service', resourceLink('services', instance.Service)],
    ['Node', resourceLink('nodes', instance.Node)],
    ['Address', copyButton(formatAddress(instance))],
    ...taggedAddresses,
    ['Weights', weights && `passing ${weights.Passing}, warning ${weights.Warning}`],
    ['Status since', instance.Since && [elapsedTime(instance.Since), ' ago']],
    ['Last hour', instance.Since && historyStrip(instance)],
  ]);
}
