// The one matcher behind the search fields, the tags and Find.

import { queryParameter } from './router.js';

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
