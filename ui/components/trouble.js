// An entry of `/v1/health/troubles`: one cause of failures, what it affects, and its remedy.

import { callerSentence, checkTitle, isCallerTrouble } from '../api/callers.js';
import { html } from '../dom.js';
import { formatAddress, pluralize } from '../format.js';
import { instanceUrl, pageUrl } from '../router.js';
import { agent, instanceKey, store } from '../store.js';
import { copyButton } from './controls.js';
import {
  elapsedTime,
  mutedText,
  nodeName,
  outputBlock,
  overflowNote,
  resourceLink,
  rowLink,
  textLink,
} from './elements.js';
import { signInUrl } from './sign-in.js';
import { historyStrip, statusIcon } from './status.js';

/** @import { Trouble } from '../api/types.js' */

const MAX_INSTANCES = 12;

/** @param {Trouble} trouble */
export function troubleCard(trouble) {
  const output = isCallerTrouble(trouble) ? callerSentence(trouble) : trouble.Output;
  return html(
    'li.trouble',
    statusIcon(trouble.Status),
    heading(trouble),
    output ? outputBlock(output) : html('p.quiet', 'No output.'),
    impact(trouble),
    trouble.Remedy && remedy(trouble.Remedy),
  );
}

/** @param {Trouble} trouble */
function heading(trouble) {
  const failing = trouble.Instances ?? [];
  const instance = failing[0] && store.instances.get(instanceKey(failing[0]));
  const extent = trouble.Of ? `${failing.length} of ${pluralize(trouble.Of, 'instance')}` : trouble.Kind;
  const hasSubject = Boolean(trouble.Service || trouble.Node);
  return html(
    'div.top',
    html('h2', title(trouble)),
    mutedText(extent, hasSubject && trouble.Check && ` · ${checkTitle(trouble.Check)}`),
    trouble.Condition && html('code.tag', trouble.Condition),
    trouble.Since &&
      html(
        'span.age.quiet',
        'for ',
        elapsedTime(trouble.Since),
        historyStrip(instance?.Status === trouble.Status ? instance : trouble),
      ),
  );
}

/** @param {Trouble} trouble */
function title({ Kind: kind, Service: service, Node: node, Check: check }) {
  if (service) {
    return rowLink(pageUrl('services', service), service);
  }
  if (node) {
    return rowLink(pageUrl('nodes', node), nodeName(node));
  }
  if (kind === 'visibility' && agent.aclEnabled) {
    return rowLink(signInUrl(), check || kind);
  }
  return rowLink(pageUrl('cluster'), check || kind);
}

/** @param {Trouble} trouble */
function impact(trouble) {
  const failing = trouble.Instances ?? [];
  const services = (trouble.Touches ?? []).map((name, index) => [index > 0 && ', ', resourceLink('services', name)]);
  const probable = trouble.ProbablyAskedBy ?? [];
  const certain = (trouble.AskedBy ?? []).filter((name) => !probable.includes(name));
  const dependents = [...certain, ...(trouble.AskedFrom ?? [])];
  const instances = failing.slice(0, MAX_INSTANCES).map((instance) => {
    const url = instanceUrl({ ...instance, Service: trouble.Service ?? '' });
    return html('span', textLink(url, nodeName(instance.Node)), ' ', copyButton(formatAddress(instance)));
  });
  return html(
    'div.at',
    services.length > 0 && html('span', mutedText('affects '), services),
    instances,
    overflowNote(failing, MAX_INSTANCES),
    dependents.length > 0 && mutedText('used by ', dependents.join(', ')),
    probable.length > 0 && mutedText('probably used by ', probable.join(', ')),
  );
}

/** @param {string} text Commands in it are in backticks. */
function remedy(text) {
  const parts = text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? copyButton(part) : part));
  return html('p.remedy', html('b', 'Remedy: '), parts);
}
