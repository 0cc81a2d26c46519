// Drains and maintenance. Only a node's own agent can begin or end them, so for other nodes there is a command to copy.

import { drain, endMaintenance, isMaintenanceCheck } from '../api/maintenance.js';
import { writePermission } from '../api/permissions.js';
import { byId, html } from '../dom.js';
import { shellQuote } from '../format.js';
import { agent, isRemote, SERVERS_SERVICE } from '../store.js';
import { confirmButton, copyButton, disabledReason, formField, reportWrite } from './controls.js';
import { mutedParagraph, nodeName, resourceLink, section } from './elements.js';

/** @import { Target } from '../api/maintenance.js' */
/** @import { Permission } from '../api/permissions.js' */
/** @import { Check, Instance } from '../api/types.js' */

/** By the query parameter that each sets. */
const DRAIN_FIELDS = [
  { name: 'reason', label: 'Reason', placeholder: 'deploy' },
  { name: 'for', label: 'Duration', placeholder: 'until ended, or 10m' },
  { name: 'min-available', label: 'Instances that must remain', placeholder: '0' },
];

/**
 * @param {string} node
 * @param {Check[]} checks All checks on the node.
 * @param {Instance} [instance] Absent for the whole node.
 */
export function maintenanceSection(node, checks, instance) {
  const target = { node, serviceId: instance?.ID };
  const maintenance = checks.filter(isMaintenanceCheck);
  const own = maintenance.find((check) => check.ServiceID === (instance?.ID ?? ''));
  const inherited = instance && maintenance.find((check) => !check.ServiceID);
  // The leader registers the service `consul`, so no agent can drain it.
  const isManaged = hasAgent(checks) && instance?.ID !== SERVERS_SERVICE;
  if (!own && !inherited && !isManaged) {
    return null;
  }
  return section(
    'Maintenance',
    inherited && html('p.note', 'The node ', resourceLink('nodes', node), ' is in maintenance: ', inherited.Notes),
    own && html('p.note', 'In maintenance: ', own.Notes),
    isManaged && controls(target, Boolean(own), instance),
  );
}

/** @param {Check[]} checks */
export function hasAgent(checks) {
  return checks.some((check) => check.CheckID === 'serfHealth');
}

/**
 * @param {Target} target
 * @param {boolean} inMaintenance
 * @param {Instance | undefined} instance
 */
function controls(target, inMaintenance, instance) {
  const command = commandHint(target, inMaintenance);
  if (isRemote || target.node !== agent.node) {
    return command;
  }
  const permission = instance ? writePermission('service', instance.Service) : writePermission('node', target.node);
  return [inMaintenance ? endButton(target, permission) : drainForm(target, permission), permission.reason && command];
}

/**
 * @param {Target} target
 * @param {boolean} inMaintenance
 */
function commandHint({ node, serviceId }, inMaintenance) {
  const flag = serviceId ? ` -service=${shellQuote(serviceId)}` : '';
  const command = inMaintenance ? `lictor maint -disable${flag}` : `lictor drain${flag || ' -node'}`;
  return [
    mutedParagraph(`To ${inMaintenance ? 'end it' : 'drain it'}, run on `, nodeName(node), ':'),
    // That machine has no operator's token, and one in an argument would stay in the shell's history.
    html('p.command', copyButton(agent.aclEnabled ? `${command} -token-file=/dev/stdin` : command)),
    agent.aclEnabled &&
      html(
        'p.reason.hint',
        `Then paste a token with ${serviceId ? 'service' : 'node'}:write, and press Enter and Ctrl+D.`,
      ),
  ];
}

/**
 * @param {Target} target
 * @param {Permission} permission
 */
function endButton(target, permission) {
  const action = async () => reportWrite(await endMaintenance(target), 'Maintenance ended.');
  const button = confirmButton(permission, {
    label: 'End maintenance',
    confirmation: 'Yes, return to service',
    action,
  });
  return html('div.bar', button, disabledReason(permission));
}

/**
 * @param {Target} target
 * @param {Permission} permission
 */
function drainForm(target, permission) {
  // With an ID of its own, the form is replaced when the view changes, and what was typed is dropped.
  const id = `drain:${location.pathname}`;
  const action = async () => {
    const values = [...new FormData(/** @type {HTMLFormElement} */ (byId(id)))];
    const options = Object.fromEntries(values.map(([name, value]) => [name, String(value).trim()]));
    reportWrite(await drain(target, options), 'Drained.');
  };
  const fields = DRAIN_FIELDS.map(({ name, label, placeholder }) =>
    formField(label, html('input', { name, placeholder, autocomplete: 'off', disabled: Boolean(permission.reason) })),
  );
  return html(
    'form',
    { id },
    mutedParagraph(
      `A drain removes ${target.serviceId ? 'the instance' : 'all its instances'} from DNS and discovery.`,
    ),
    fields,
    html(
      'div.bar',
      confirmButton(permission, { label: 'Drain', confirmation: 'Yes, drain it', action }),
      disabledReason(permission),
    ),
  );
}
