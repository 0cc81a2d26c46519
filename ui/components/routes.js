// A service's discovery chain, drawn as a tree from its routes to its targets.

import { queryChain } from '../api/mesh.js';
import { html } from '../dom.js';
import { pluralize } from '../format.js';
import { describeConditions } from './conditions.js';
import { mutedText, resourceLink, section } from './elements.js';

/** @import { Chain, ChainRoute } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

/**
 * Nothing is drawn for a service without a router, a splitter or a resolver.
 * @param {string} service
 */
export function routeDiagram(service) {
  const chain = queryChain(service)?.Chain;
  return chain && !chain.Default && section('Routes', html('div.routes', drawNode(chain, chain.StartNode)));
}

/**
 * @param {Chain} chain
 * @param {string} key
 * @returns {Content}
 */
function drawNode(chain, key) {
  const { Routes: routes, Splits: splits, Resolver: resolver } = chain.Nodes[key];
  if (resolver) {
    const fallbacks = resolver.Failover?.Targets ?? [];
    return html(
      'div.targets',
      drawTarget(chain, resolver.Target),
      fallbacks.map((id) => [mutedText('fails over to'), drawTarget(chain, id)]),
    );
  }
  /**
   * @param {Content} label
   * @param {string} next
   */
  const branch = (label, next) => html('li', html('p', label), drawNode(chain, next));
  return html(
    'ol',
    routes?.map((route) => branch(routeLabel(route, routes.length), route.NextNode)),
    splits?.map((split) => branch(`${split.Weight ?? 0} %`, split.NextNode)),
  );
}

/**
 * @param {ChainRoute} route
 * @param {number} routeCount
 */
function routeLabel({ Definition: { Match: match, Destination: destination = {} } }, routeCount) {
  const effects = [
    destination.PrefixRewrite && `rewritten to ${destination.PrefixRewrite}`,
    destination.RequestTimeout && `timeout ${destination.RequestTimeout}`,
    destination.NumRetries && pluralize(destination.NumRetries, 'retry', 'retries'),
    (destination.RequestHeaders ?? destination.ResponseHeaders) && 'changes headers',
  ].filter(Boolean);
  const conditions = describeConditions(match?.HTTP) || (routeCount > 1 ? 'all other requests' : 'all requests');
  return [conditions, effects.length > 0 && html('span.reason', effects.join(', '))];
}

/**
 * @param {Chain} chain
 * @param {string} id
 */
function drawTarget(chain, id) {
  const target = chain.Targets[id];
  const place = target.Peer ?? (target.Datacenter !== chain.Datacenter && target.Datacenter);
  return html(
    'p',
    place ? `${target.Service} in ${place}` : resourceLink('services', target.Service),
    target.ServiceSubset && ` subset ${target.ServiceSubset}`,
    target.Subset.Filter && html('span.reason', target.Subset.Filter),
  );
}
