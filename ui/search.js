// The one matcher behind the search fields, the tags and Find.

import { cachedQuery } from './api/queries.js';
import { decodePath, queryParameter } from './router.js';
import { agent, datacenter } from './store.js';

/** @import { Cached } from './api/queries.js' */
/** @import { Check } from './api/types.js' */

/**
 * One way to understand a text: an item has one of the names, and all of the tags.
 * @typedef {{names: string[], tags?: string[]}} Reading
 */

/** What follows the name in a DNS name: its kind, a named port, and a datacenter. */
const DNS_NAME = /^(.+?)\.(service|node|connect|ingress|virtual|query|addr)(?:\.[^.]+\.port)?(?:\.([^.]+)(?:\.dc)?)?$/;

/** The text of the search field, as it is matched. */
export function searchText() {
  return queryParameter('q').trim().toLowerCase();
}

/**
 * Returns the items that contain a text in one of their terms, the best match first. Equal ones keep their order.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => (string | undefined)[]} termsOf The first term is the item's name.
 * @param {string} text
 */
export function searchIn(items, termsOf, text = searchText()) {
  const wanted = text.trim().toLowerCase();
  if (!wanted) {
    return items;
  }
  return items
    .map((item) => ({ item, rank: rankOf(termsOf(item), wanted) }))
    .filter(({ rank }) => rank >= 0)
    .sort((left, right) => left.rank - right.rank)
    .map(({ item }) => item);
}

/**
 * As `searchIn`, for services, instances and nodes. A text that none contains may be a DNS name, a URL or a check's ID.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => (string | undefined)[]} termsOf
 * @param {string} typed
 */
export function searchCatalog(items, termsOf, typed = queryParameter('q')) {
  const literal = searchIn(items, termsOf, typed);
  if (literal.length || !typed.trim()) {
    return literal;
  }
  const rows = items.map((item) => ({ item, terms: termsOf(item).map((term) => term?.toLowerCase() ?? '') }));
  for (const { names, tags = [] } of readingsOf(typed.trim())) {
    const wanted = new Set(names.filter(Boolean).map((name) => name.toLowerCase()));
    const matches = rows.filter(
      ({ terms }) => terms.some((term) => wanted.has(term)) && tags.every((tag) => terms.includes(tag)),
    );
    if (matches.length) {
      const isNamed = (/** @type {{terms: string[]}} */ row) => Number(wanted.has(row.terms[0]));
      return matches.sort((left, right) => isNamed(right) - isNamed(left)).map(({ item }) => item);
    }
  }
  return [];
}

/**
 * The most exact first. The last needs a request, so it is computed only if the others match nothing.
 * @param {string} text
 * @returns {Generator<Reading>}
 */
function* readingsOf(text) {
  const url = urlOf(text);
  const name = parseDnsName(text);
  if (name) {
    yield* name.datacenter === datacenter ? name.readings : [];
    return;
  }
  if (url) {
    // The API and this UI name their subject at the end of the path.
    yield {
      names: /^\/(v1|ui)\//.test(url.pathname)
        ? [decodePath(url.pathname.split('/').findLast(Boolean) ?? '') ?? '']
        : [],
    };
    yield { names: [url.host] };
    yield { names: [hostOf(url)] };
    yield { names: [hostOf(url).replace(/^(\d+)\.(\d+)\.(\d+)\.(\d+)\.in-addr\.arpa$/, '$4.$3.$2.$1')] };
  }
  // As in `lictor troubles`: “web-1 on node-2”.
  const [, id, node] = text.toLowerCase().match(/^(\S+) on (\S+)$/) ?? [];
  yield { names: [id], tags: [node] };

  const filter = encodeURIComponent(`CheckID == ${JSON.stringify(text)}`);
  /** @type {Cached<Check[]>} */
  const checks = /^\S+$/.test(text) ? cachedQuery(`/v1/health/state/any?filter=${filter}`) : [];
  yield { names: (checks ?? []).map((check) => check.ServiceID || check.Node) };
}

/** @param {string} text A URL, or a host with or without a port. */
function urlOf(text) {
  return URL.parse(text.replace(/^(\w[\w+.-]*:\/\/)?/, 'any://'));
}

/** @param {URL} url */
function hostOf(url) {
  return url.hostname.toLowerCase().replace(/^\[|\]$|\.$/g, '');
}

/**
 * Understands a name of the cluster's domain, also in a URL.
 * @param {string} text
 * @returns {{kind: string, datacenter: string, readings: Reading[]} | undefined}
 */
export function parseDnsName(text) {
  const url = urlOf(text);
  const host = url ? hostOf(url) : '';
  const suffix = `.${agent.domain}`.toLowerCase();
  // An SRV query may omit the label `service`.
  const name = host
    .slice(0, -suffix.length)
    .replace(/^(_[^.]+\._[^.]+)(?!.*\.(service|query)\b)(?=\.|$)/, '$1.service');
  const [, subject, kind, place = datacenter] = (host.endsWith(suffix) && name.match(DNS_NAME)) || [];
  if (!subject) {
    return undefined;
  }
  if (kind === 'addr') {
    // A URL gives an IPv6 address its usual form.
    const bytes = subject.match(/../g)?.map((byte) => Number.parseInt(byte, 16)) ?? [];
    const address = urlOf(bytes.length > 4 ? `[${subject.match(/.{4}/g)?.join(':')}]` : bytes.join('.'));
    return { kind, datacenter: place, readings: [{ names: [address ? hostOf(address) : ''] }] };
  }

  // `_web._v1` means `v1.web`, and `_admin._tcp.web` means a port of `web`.
  const plain = subject.replace(/^_[^.]+\._tcp\./, '').replace(/^_([^.]+)\._([^.]+)$/, '$2.$1');
  const labels = plain.split('.');
  const [service, tags] = [labels.slice(-1), labels.slice(0, -1)];
  const tagged = [{ names: service, tags: [tags.join('.')] }, { names: service, tags }, { names: service }];
  return { kind, datacenter: place, readings: [{ names: [plain] }, ...(kind === 'node' ? [] : tagged)] };
}

/**
 * Returns 0 for the best match, and -1 for none.
 * @param {(string | undefined)[]} terms
 * @param {string} text
 */
function rankOf(terms, text) {
  const [name, ...details] = terms.map((term) => term?.toLowerCase() ?? '');
  return [
    name === text,
    details.includes(text),
    name.startsWith(text),
    name.includes(text),
    details.some((detail) => detail.includes(text)),
  ].indexOf(true);
}

/**
 * Whether an instance has the whole tag that was clicked, if one was.
 * @param {{Tags: string[]}} instance
 */
export function hasSelectedTag(instance) {
  const tag = queryParameter('tag');
  return !tag || instance.Tags.includes(tag);
}
