// How each service is. The servers judge that, and put their verdict into the troubles.

import { html } from '../dom.js';
import { capitalize, compareNames } from '../format.js';
import { queryParameter } from '../router.js';
import { allInstances, instanceKey, mayBeHidden, SERVERS_SERVICE, store, isCurrent } from '../store.js';
import { filterLinks } from './controls.js';
import { statusIcon } from './status.js';

/** @import { Health, Instance, Trouble } from '../api/types.js' */

/** @typedef {{name: string, instances: Instance[], health: Health, isProxy: boolean}} Service */

/** @type {Health[]} Worst first. */
export const HEALTHS = ['down', 'maintenance', 'missing', 'degraded', 'unknown', 'healthy'];
/** The filters that are offered even if they select nothing. */
const USUAL_FILTERS = ['', 'down', 'degraded', 'healthy'];

/** @type {WeakMap<Trouble[], Map<string, Trouble[]>>} Built once for each list of troubles. */
const indexes = new WeakMap();

/**
 * The troubles of a service and of the nodes of its instances, the worst first.
 * @param {string} service
 */
export function troublesOf(service) {
  const index = indexes.get(store.troubles) ?? indexByService(store.troubles);
  indexes.set(store.troubles, index);
  return index.get(service.toLowerCase()) ?? [];
}

/** @param {Trouble[]} troubles */
function indexByService(troubles) {
  const pairs = troubles.flatMap((trouble) => affectedServices(trouble).map((name) => ({ name, trouble })));
  const groups = Map.groupBy(pairs, ({ name }) => name.toLowerCase());
  return new Map(Array.from(groups, ([name, group]) => [name, group.map(({ trouble }) => trouble)]));
}

/** @param {Trouble} trouble */
function affectedServices({ Kind: kind, Node: node = '', Service: service, Touches: touches = [] }) {
  if (kind !== 'node') {
    return service ? [service] : [];
  }
  // `Touches` omits the servers' own service.
  const isServer = store.instances.has(instanceKey({ Node: node, ID: SERVERS_SERVICE }));
  return isServer ? [...touches, SERVERS_SERVICE] : touches;
}

/**
 * The service whose health and troubles apply to the instances with this name. Proxies have those of their destination.
 * @param {string} name
 * @param {Instance[]} instances
 */
export function ownerOf(name, instances) {
  return instances.at(0)?.ProxyOf ?? name;
}

/**
 * @param {string} service
 * @returns {Health}
 */
export function healthOf(service) {
  if (!isCurrent()) {
    return 'unknown';
  }
  const verdicts = troublesOf(service).map((trouble) => trouble.Health);
  // The trouble of a hidden instance is hidden too.
  return HEALTHS.find((health) => verdicts.includes(health)) ?? (mayBeHidden('nodes') ? 'unknown' : 'healthy');
}

/**
 * The worst first. Includes those that have no instance, but a trouble.
 * @returns {Service[]}
 */
export function allServices() {
  // The servers ignore the case of names.
  const groups = Map.groupBy(allInstances(), (instance) => instance.Service.toLowerCase());
  const named = new Map(store.troubles.map(({ Service: name = '' }) => [name.toLowerCase(), name]));
  const keys = new Set([...groups.keys(), ...named.keys()].filter(Boolean));
  const services = Array.from(keys, (key) => {
    const instances = groups.get(key) ?? [];
    const name = instances.at(0)?.Service ?? named.get(key) ?? key;
    const owner = ownerOf(name, instances);
    return { name, instances, health: healthOf(owner), isProxy: owner !== name };
  });
  return services.sort((left, right) => compareServices(left, right) || compareNames(left.name, right.name));
}

/**
 * Sorts by health, and then by the share of instances that pass.
 * @param {Service} left
 * @param {Service} right
 */
export function compareServices(left, right) {
  return HEALTHS.indexOf(left.health) - HEALTHS.indexOf(right.health) || passingShare(left) - passingShare(right);
}

/** @param {Service} service */
export function countPassing({ instances }) {
  return instances.filter((instance) => instance.Status === 'passing').length;
}

/** @param {Service} service */
function passingShare(service) {
  return countPassing(service) / (service.instances.length || 1);
}

/**
 * Links that filter services by the query parameter `state`, and the services that pass the selected one.
 * @param {Service[]} services
 */
export function healthFilter(services) {
  const selected = queryParameter('state').replace('passing', 'healthy');
  /** @param {string} state */
  const inState = (state) => services.filter((service) => !state || isInState(service, state));
  const options = [...new Set(['', ...HEALTHS, selected])]
    .map((value) => ({ value, count: inState(value).length }))
    .filter(({ value, count }) => count > 0 || value === selected || USUAL_FILTERS.includes(value))
    .map(({ value, count }) => ({ value, label: `${capitalize(value || 'all')} ${count}` }));
  return { links: filterLinks('state', options, selected), matches: inState(selected) };
}

/**
 * @param {Service} service
 * @param {string} state A health, or a status that one of the instances must have.
 */
function isInState({ health, instances }, state) {
  const isOutage = state === 'critical' && health === 'down';
  return isOutage || health === state || instances.some((instance) => instance.Status === state);
}

/**
 * The shape and the word.
 * @param {Health} health
 * @param {number} [count] Of the services that have it.
 */
export function healthLabel(health, count) {
  return html(`span.health.${health}`, statusIcon(health, ''), count ? `${count} ${health}` : health);
}
