// An entry of `/v1/health/troubles`: one cause of failures, what it affects, and its remedy.

import { callerSentence, isCallerTrouble } from '../api/callers.js';
import { html, stableOrder } from '../dom.js';
import { checkTitle, formatAddress, pluralize } from '../format.js';
import { instanceUrl, pageUrl } from '../router.js';
import { agent, instanceKey, store } from '../store.js';
import { copyButton } from './controls.js';
import {
  commandNote,
  elapsedTime,
  mutedText,
  nodeName,
  outputBlock,
  resourceLink,
  rowLink,
  textLink,
} from './elements.js';
import { healthLabel, healthOf } from './health.js';
import { signInUrl } from './sign-in.js';
import { historyStrip, statusIcon } from './status.js';

/** @import { InstanceAddress, Trouble } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const MAX_EXAMPLES = 3;

/**
 * The icon of a trouble. A critical check is not red while other instances serve, and neither is maintenance.
 * @param {Trouble} trouble
 */
export function severityOf({ Kind: kind, Status: status, Health: health, Condition: condition }) {
  if (health === 'missing' || (health === 'maintenance' && condition === 'maintenance')) {
    return health;
  }
  return kind === 'service' && health === 'degraded' && !condition ? 'degraded' : status;
}

/** @param {Trouble[]} troubles */
export function troubleCards(troubles) {
  const hasCommand = troubles.some((trouble) => trouble.Remedy?.includes('`lictor '));
  return (
    troubles.length > 0 &&
    html('div.troubles', html('ol.cards', stableOrder(), troubles.map(troubleCard)), hasCommand && commandNote())
  );
}

/** @param {Trouble} trouble */
function troubleCard(trouble) {
  const output = isCallerTrouble(trouble) ? callerSentence(trouble) : trouble.Output;
  return html(
    'li.trouble',
    statusIcon(severityOf(trouble)),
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
    trouble.Service && healthLabel(healthOf(trouble.Service)),
    mutedText(extent, hasSubject && trouble.Check && ` · ${checkTitle(trouble.Check, trouble.Status)}`),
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
  const service = trouble.Service ?? '';
  const probable = trouble.ProbablyAskedBy ?? [];
  const certain = (trouble.AskedBy ?? []).filter((name) => !probable.includes(name));
  const touched = trouble.Touches?.toSorted((left, right) => Number(isDown(right)) - Number(isDown(left)));
  return html(
    'div.at',
    examples('on', trouble.Instances, (instance) =>
      html(
        'span.example',
        textLink(instanceUrl({ ...instance, Service: service }), nodeName(instance.Node)),
        ' ',
        copyButton(formatAddress(instance)),
      ),
    ),
    examples('affects', touched, serviceLink),
    examples('used by', certain, serviceLink),
    examples('probably used by', probable, serviceLink),
    examples('used from', trouble.AskedFrom, (name) => resourceLink('nodes', name)),
  );
}

/** @param {string} service */
function isDown(service) {
  return healthOf(service) === 'down';
}

/** @param {string} service */
function serviceLink(service) {
  return [resourceLink('services', service), isDown(service) && html('b.down', ' (down)')];
}

/**
 * The first few items, and the number of the others, whose names are in its tooltip.
 * @template {string | InstanceAddress} T
 * @param {string} label
 * @param {T[] | undefined} items
 * @param {(item: T) => Content} show
 */
function examples(label, items, show) {
  if (!items?.length) {
    return null;
  }
  const others = items.slice(MAX_EXAMPLES).map((item) => (typeof item === 'string' ? item : item.Node));
  return mutedText(
    label,
    items.slice(0, MAX_EXAMPLES).map((item, index) => [index > 0 ? ', ' : ' ', show(item)]),
    others.length > 0 && [' ', html('span.example', { title: others.join(', ') }, `and ${others.length} more`)],
  );
}

/** @param {string} text Commands in it are in backticks. */
function remedy(text) {
  const parts = text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? copyButton(part) : part));
  return html('p.remedy', html('b', 'Remedy: '), parts);
}
