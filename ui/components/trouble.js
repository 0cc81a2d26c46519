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
import { historyStrip, isTroubleCurrent, statusIcon } from './status.js';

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

/** @param {Trouble} trouble */
function troubleIcon(trouble) {
  return statusIcon(isTroubleCurrent(trouble) ? severityOf(trouble) : 'unknown');
}

/**
 * Whether it is the trouble of a service that no single check has taken down.
 * @param {Trouble} trouble
 */
export function isServiceDown(trouble) {
  return trouble.Condition === 'service-down';
}

/** @param {Trouble} trouble */
export function troubleOutput(trouble) {
  return isCallerTrouble(trouble) ? callerSentence(trouble) : trouble.Output;
}

/**
 * @param {Trouble[]} troubles
 * @param {(trouble: Trouble) => Content} card
 */
export function troubleCards(troubles, card = troubleCard) {
  const hasCommand = troubles.some((trouble) => trouble.Remedy?.includes('`lictor '));
  return (
    troubles.length > 0 &&
    html('div.troubles', html('ol.cards', stableOrder(), troubles.map(card)), hasCommand && commandNote())
  );
}

/** @param {Trouble} trouble */
function troubleCard(trouble) {
  // The title or the health may already say what the trouble is.
  const needsName = Boolean(trouble.Service || trouble.Node) && !isServiceDown(trouble);
  return html(
    'li.trouble',
    troubleIcon(trouble),
    html(
      'div.top',
      html('h2', title(trouble)),
      trouble.Service && healthLabel(healthOf(trouble.Service)),
      mutedText(
        extent(trouble) ?? trouble.Kind,
        needsName && trouble.Check && ` · ${checkTitle(trouble.Check, trouble.Status)}`,
      ),
      trouble.Condition && !isServiceDown(trouble) && html('code.tag', trouble.Condition),
      age(trouble),
    ),
    output(trouble),
    html('div.at', impact(trouble), callers(trouble)),
    trouble.Remedy && remedy(trouble.Remedy),
  );
}

/**
 * For the view of its service, which has the name and lists the instances.
 * @param {Trouble} trouble
 */
export function briefTroubleCard(trouble) {
  const name = checkTitle(trouble.Check ?? '', trouble.Status);
  // Titles say what has happened, but the name of a check does not.
  const needsVerb = !trouble.Condition && name === trouble.Check;
  return html(
    'li.trouble.brief',
    troubleIcon(trouble),
    html(
      'div.top',
      html('h2', name),
      mutedText(needsVerb && 'fails on ', extent(trouble)),
      html('div.at', callers(trouble)),
      age(trouble),
    ),
    output(trouble),
    trouble.Remedy && remedy(trouble.Remedy),
  );
}

/** @param {Trouble} trouble */
function extent({ Instances: failing, Of: total, OfProxies: isOfProxies }) {
  const prefix = isOfProxies ? 'proxy of ' : '';
  return total ? `${prefix}${failing?.length ?? 0} of ${pluralize(total, 'instance')}` : undefined;
}

/** @param {Trouble} trouble */
function age(trouble) {
  const failing = trouble.Instances?.at(0);
  const instance = failing && store.instances.get(instanceKey(failing));
  const history = historyStrip(instance?.Status === trouble.Status ? instance : trouble);
  return trouble.Since && html('span.age.quiet', 'for ', elapsedTime(trouble.Since), history);
}

/** @param {Trouble} trouble */
function output(trouble) {
  const text = troubleOutput(trouble);
  return text ? outputBlock(text) : html('p.quiet', 'No output.');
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
  const touched = trouble.Touches?.toSorted((left, right) => Number(isDown(right)) - Number(isDown(left)));
  return [
    examples('on', trouble.Instances, (instance) =>
      html(
        'span.example',
        textLink(instanceUrl({ ...instance, Service: service }), nodeName(instance.Node)),
        ' ',
        copyButton(formatAddress(instance)),
      ),
    ),
    examples('affects', touched, serviceLink, trouble.Omitted),
  ];
}

/** @param {Trouble} trouble */
function callers(trouble) {
  const probable = trouble.ProbablyAskedBy ?? [];
  const certain = (trouble.AskedBy ?? []).filter((name) => !probable.includes(name));
  const nodes = trouble.AskedFrom ?? [];
  // A shortened list lacks its end.
  const last = [nodes, probable, certain].find((names) => names.length > 0);
  const omitted = (/** @type {string[]} */ names) => (names === last ? trouble.Omitted : 0);
  return [
    examples('used by', certain, serviceLink, omitted(certain)),
    examples('probably used by', probable, serviceLink, omitted(probable)),
    examples('used from', nodes, (name) => resourceLink('nodes', name), omitted(nodes)),
  ];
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
 * @param {number} [omitted] The number of further items.
 */
function examples(label, items, show, omitted = 0) {
  if (!items?.length) {
    return null;
  }
  const others = items.slice(MAX_EXAMPLES).map((item) => (typeof item === 'string' ? item : item.Node));
  const count = others.length + omitted;
  return mutedText(
    label,
    items.slice(0, MAX_EXAMPLES).map((item, index) => [index > 0 ? ', ' : ' ', show(item)]),
    count > 0 && [' ', html('span.example', { title: others.join(', ') }, `and ${count} more`)],
  );
}

/** @param {string} text Commands in it are in backticks. */
function remedy(text) {
  const parts = text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? copyButton(part) : part));
  return html('p.remedy', html('b', 'Remedy: '), parts);
}
