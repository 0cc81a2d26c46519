// An entry of `/v1/health/troubles`: one cause of failures, what it affects, and its remedy.

import { callerSentence, isCallerTrouble } from '../api/callers.js';
import { html, stableOrder } from '../dom.js';
import { checkTitle, formatAddress, pluralize, shellQuote } from '../format.js';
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
  shortList,
  textLink,
} from './elements.js';
import { healthLabel, healthOf } from './health.js';
import { signInUrl } from './sign-in.js';
import { historyStrip, isTroubleCurrent, statusIcon } from './status.js';

/** @import { InstanceAddress, Trouble } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const MAX_EXAMPLES = 3;
const MAX_PARTS = 5;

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
 * One card for each service, and one for each other trouble.
 * @param {Trouble[]} troubles
 * @param {{isBrief?: boolean, hasPages?: boolean}} options `isBrief` is for the view of their service.
 */
export function troubleCards(troubles, { isBrief = false, hasPages = false } = {}) {
  const hasCommand = troubles.some((trouble) => trouble.Remedy?.includes('`lictor '));
  const groups = Map.groupBy(troubles, (trouble) => (isBrief ? '' : trouble.Service?.toLowerCase() || trouble));
  const cards = Array.from(groups.values(), withoutSummary).map(isBrief ? briefCard : troubleCard);
  return (
    troubles.length > 0 &&
    html('div.troubles', html('ol.cards', stableOrder(hasPages), cards), hasCommand && commandNote())
  );
}

/**
 * Omits `service-down` if the critical checks of the service list all of its instances, since it only repeats those.
 * @param {Trouble[]} troubles Those of one service.
 */
function withoutSummary(troubles) {
  const checks = troubles.filter((trouble) => !trouble.Condition && trouble.Status === 'critical');
  const listed = new Set(checks.flatMap((trouble) => (trouble.Instances ?? []).map(instanceKey)));
  /** @param {Trouble} trouble */
  const isRepeated = ({ Instances: instances }) =>
    instances?.length && instances.every((instance) => listed.has(instanceKey(instance)));
  return troubles.filter((trouble) => !(isServiceDown(trouble) && isRepeated(trouble)));
}

/**
 * The parts of a card, of which each has a remedy unless an earlier one has the same.
 * @param {Trouble[]} troubles
 * @param {(trouble: Trouble, isFirst: boolean) => Content} describe
 */
function parts(troubles, describe) {
  const { shown, more } = shortList(`troubles of ${troubles[0].Service}`, troubles, MAX_PARTS);
  const remedies = shown.map(remedyOf);
  const described = shown.map((trouble, index) =>
    html(
      'div.part',
      describe(trouble, index === 0),
      remedies.indexOf(remedies[index]) === index && remedy(remedies[index]),
    ),
  );
  return [troubleIcon(troubles[0]), described, more];
}

/** @param {Trouble[]} troubles */
function troubleCard(troubles) {
  return html('li.trouble', parts(troubles, describeTrouble));
}

/** @param {Trouble[]} troubles */
function briefCard(troubles) {
  return html('li.trouble.brief', parts(troubles, describeBriefly));
}

/**
 * @param {Trouble} trouble
 * @param {boolean} isFirst
 */
function describeTrouble(trouble, isFirst) {
  // The title or the health may already say what the trouble is.
  const needsName = trouble.Kind !== 'cluster' && Boolean(trouble.Service || trouble.Node) && !isServiceDown(trouble);
  return [
    html(
      'div.top',
      isFirst && [html('h2', title(trouble)), trouble.Service && healthLabel(healthOf(trouble.Service))],
      mutedText(
        extent(trouble) ?? trouble.Kind,
        needsName && trouble.Check && ` · ${checkTitle(trouble.Check, trouble.Status)}`,
      ),
      trouble.Condition && !isServiceDown(trouble) && html('code.tag', trouble.Condition),
      age(trouble),
    ),
    output(trouble),
    html('div.at', impact(trouble), isFirst && callers(trouble)),
  ];
}

/**
 * For the view of its service, which has the name and lists the instances.
 * @param {Trouble} trouble
 * @param {boolean} isFirst
 */
function describeBriefly(trouble, isFirst) {
  const name = checkTitle(trouble.Check ?? '', trouble.Status);
  // Titles say what has happened, but the name of a check does not.
  const needsVerb = !trouble.Condition && name === trouble.Check;
  return [
    html(
      'div.top',
      html('h2', name),
      mutedText(needsVerb && 'fails on ', extent(trouble)),
      html('div.at', isFirst && callers(trouble)),
      age(trouble),
    ),
    output(trouble),
  ];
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
  if (node && kind !== 'cluster') {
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
    examples(trouble, 'on', trouble.Instances, (instance) =>
      html(
        'span.example',
        textLink(instanceUrl({ ...instance, Service: service }), nodeName(instance.Node)),
        ' ',
        copyButton(formatAddress(instance)),
      ),
    ),
    examples(trouble, 'affects', touched, serviceLink, trouble.Omitted),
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
    examples(trouble, 'used by', certain, serviceLink, omitted(certain)),
    examples(trouble, 'probably used by', probable, serviceLink, omitted(probable)),
    examples(trouble, 'used from', nodes, (name) => resourceLink('nodes', name), omitted(nodes)),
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
 * The first few items, and a button for the others.
 * @template {string | InstanceAddress} T
 * @param {Trouble} trouble
 * @param {string} label
 * @param {T[] | undefined} items
 * @param {(item: T) => Content} show
 * @param {number} [omitted] The number of further items, which the first trouble of the same subject lists.
 */
function examples(trouble, label, items, show, omitted = 0) {
  if (!items?.length) {
    return null;
  }
  const { shown, more } = shortList([trouble.Service, trouble.Node, trouble.Check, label].join(), items, MAX_EXAMPLES);
  return mutedText(
    label,
    shown.map((item, index) => [index > 0 ? ', ' : ' ', show(item)]),
    more && [' ', more],
    omitted > 0 && ` and ${omitted} others`,
  );
}

/**
 * The remedy, with the names in place of its placeholders if the trouble has only one node or instance.
 * @param {Trouble} trouble
 */
function remedyOf({ Remedy: text, Kind: kind, Node: ownNode, Instances: instances }) {
  const instance = instances?.length === 1 ? instances[0] : undefined;
  const node = kind === 'node' ? ownNode : instance?.Node;
  return (text ?? '')
    .replace(/(?<=-node=|-prune )NODE(?=[ `])/g, (placeholder) => argumentOf(node) ?? placeholder)
    .replace(/(?<=-id=|-service=)ID(?=[ `])/g, (placeholder) => argumentOf(instance?.ID) ?? placeholder);
}

/** @param {string | undefined} name Only one that needs no quotes can neither end the command nor add a flag to it. */
function argumentOf(name) {
  return name && shellQuote(name) === name && !name.startsWith('-') ? name : undefined;
}

/** @param {string} text Commands in it are in backticks. */
function remedy(text) {
  const pieces = text.split(/`([^`]+)`/).map((piece, index) => (index % 2 ? copyButton(piece) : piece));
  return text && html('p.remedy', html('b', 'Remedy: '), pieces);
}
