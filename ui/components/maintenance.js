// Drains and maintenance. Only a node's own agent can begin or end them, so for other nodes there is a command to copy.

import { SHARED_NODE } from '../api/fleet.js';
import { drain, endMaintenance, isMaintenanceCheck } from '../api/maintenance.js';
import { writePermission } from '../api/permissions.js';
import { html } from '../dom.js';
import { closeDraft, openDraft } from '../drafts.js';
import { describeMaintenance, shellQuote } from '../format.js';
import { InputError, parseDuration } from '../parse.js';
import { agent, isRemote, SERVERS_SERVICE } from '../store.js';
import { actionBar, confirmButton, copyButton, formField, reportWrite, showError } from './controls.js';
import { boundInput } from './editor.js';
import { mutedParagraph, nodeName, resourceLink, section } from './elements.js';

/** @import { Target } from '../api/maintenance.js' */
/** @import { Permission } from '../api/permissions.js' */
/** @import { Check, Instance } from '../api/types.js' */
/** @import { Draft } from '../drafts.js' */

const NO_END = 'until ended';
/** By the query parameter that each sets. */
const DRAIN_FIELDS = [
  { name: 'reason', label: 'Reason', placeholder: 'deploy' },
  { name: 'for', label: 'Duration, such as 10m', placeholder: NO_END },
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
  const isManaged = node === SHARED_NODE ? Boolean(instance) : hasAgent(checks) && instance?.ID !== SERVERS_SERVICE;
  if (!own && !inherited && !isManaged) {
    return null;
  }
  return section(
    'Maintenance',
    inherited &&
      html('p.note', 'The node ', resourceLink('nodes', node), ' is in maintenance: ', describeMaintenance(inherited)),
    own && html('p.note', 'In maintenance: ', describeMaintenance(own)),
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
  const isShared = node === SHARED_NODE;
  // The shared port has maintenance, but no drains.
  const begin = isShared ? `lictor maint -enable${flag}` : `lictor drain${flag || ' -node'}`;
  const command = (inMaintenance ? `lictor maint -disable${flag}` : begin) + (isShared ? ' -http-addr=URL' : '');
  const place = isShared ? 'this with the URL of the shared port of any server' : ['on ', nodeName(node)];
  return [
    mutedParagraph(`To ${inMaintenance ? 'end it' : 'take it out'}, run `, place, ':'),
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
  const plan = { label: 'End maintenance', confirmation: 'Yes, return to service', action };
  return actionBar(permission, confirmButton(permission, plan));
}

/**
 * @param {Target} target
 * @param {Permission} permission
 */
function drainForm(target, permission) {
  const draft = openDraft(
    () => `drain of ${target.serviceId ?? target.node}`,
    () => Object.fromEntries(DRAIN_FIELDS.map(({ name }) => [name, ''])),
    undefined,
  );
  const fields = DRAIN_FIELDS.map(({ name, label, placeholder }) =>
    formField(label, boundInput(draft.fields, name, label, { placeholder })),
  );
  const action = () => sendDrain(target, draft);
  return html(
    'form',
    { keydown: pressButtonOnEnter },
    mutedParagraph(
      `A drain removes ${target.serviceId ? 'the instance' : 'all its instances'} from DNS and discovery.`,
    ),
    fields,
    actionBar(permission, confirmButton(permission, { label: 'Drain', confirmation: 'Yes, drain it', action })),
  );
}

/** @param {KeyboardEvent} event The first press asks, and the second confirms. */
function pressButtonOnEnter({ key, repeat, target }) {
  if (key === 'Enter' && !repeat && target instanceof HTMLInputElement) {
    target.form?.querySelector('button')?.click();
  }
}

/**
 * @param {Target} target
 * @param {Draft<undefined, Record<string, string>>} draft
 */
async function sendDrain(target, draft) {
  const options = Object.fromEntries(Object.entries(draft.fields).map(([name, value]) => [name, value.trim()]));
  try {
    const response = await drain(target, { ...options, for: parseDuration(options.for, NO_END) ?? '' });
    if (response.ok) {
      closeDraft(draft);
    }
    reportWrite(response, 'Drained.');
  } catch (error) {
    showError(InputError.messageOf(error));
  }
}
