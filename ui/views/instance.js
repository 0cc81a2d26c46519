// One instance of a service: its checks, tags, metadata, maintenance and deregistration.

import { isFiltered, request } from '../api/client.js';
import { writePermission } from '../api/permissions.js';
import { queryNode } from '../api/queries.js';
import { checkList } from '../components/checks.js';
import { actionBar, copyButton, planButton, reportWrite } from '../components/controls.js';
import {
  breadcrumbs,
  elapsedTime,
  loadingPlaceholder,
  mutedParagraph,
  propertyList,
  resourceLink,
  section,
} from '../components/elements.js';
import { hasAgent, maintenanceSection } from '../components/maintenance.js';
import { describeEnd } from '../components/sessions.js';
import { notFound } from '../components/sign-in.js';
import { callerBadge, hasFailedAgent, historyStrip, statusBadge } from '../components/status.js';
import { html } from '../dom.js';
import { formatAddress } from '../format.js';
import { abbreviate } from '../names.js';
import { pageUrl } from '../router.js';
import { instancesOf, shortNodeName } from '../store.js';

/** @import { ApiResponse } from '../api/client.js' */
/** @import { Check, Instance, Registration, Session } from '../api/types.js' */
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
        details && deregistrationSection(instance, checks),
      ),
    ),
  ];
}

/**
 * @param {Instance} instance
 * @param {Check[]} checks All checks on its node.
 */
function deregistrationSection({ Service, Node, ID }, checks) {
  const permission = writePermission('service', Service);
  const path = `/v1/catalog/instances/${encodeURIComponent(ID)}?node=${encodeURIComponent(Node)}`;
  const action = async () => reportWrite(await request('DELETE', path), 'Instance deregistered.');
  const plan = async () => {
    const own = checks.filter((check) => check.ServiceID === ID);
    return { confirmation: 'Yes, deregister it', effects: await describeEndedSessions(Node, own), action };
  };
  return section(
    'Deregistration',
    mutedParagraph(describeDeregistration(Node, checks)),
    actionBar(permission, planButton(permission, { label: 'Deregister', plan })),
  );
}

/**
 * @param {string} node
 * @param {Check[]} checks
 */
function describeDeregistration(node, checks) {
  if (hasFailedAgent(node)) {
    return 'Removes the instance from the catalog. Its agent has failed, so the instance returns if the agent does.';
  }
  return hasAgent(checks)
    ? 'Removes the instance from the catalog and from its agent. That can take a few seconds.'
    : 'Removes the instance from the catalog. It returns if it is registered again.';
}

/**
 * A session ends with any of its checks.
 * @param {string} node
 * @param {Check[]} removed
 */
async function describeEndedSessions(node, removed) {
  /** @type {ApiResponse<Session[]>} */
  const { json: sessions = [], ok, headers } = await request('GET', `/v1/session/node/${encodeURIComponent(node)}`);
  if (removed.length && (!ok || isFiltered(headers))) {
    return ['The sessions of its node could not be read. Those that depend on its checks end too.'];
  }
  const ended = sessions.filter((session) => {
    const needed = [...(session.NodeChecks ?? []), ...(session.ServiceChecks ?? []).map((check) => check.ID)];
    return removed.some((check) => needed.includes(check.CheckID));
  });
  return ended.length
    ? ['This ends the sessions that depend on its checks.', ...(await describeEnd(ended))]
    : undefined;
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
