// Shortens the long names that clouds and schedulers generate, to the part that tells them apart.

const MAX_WHOLE_LENGTH = 24;
const DOMAIN = /(\.[a-z][a-z\d-]*){2,}$/i;
/** Nomad, too, shows an allocation by the first group of its UUID. */
const UUID_START = /[\da-f]{8}(?=(-[\da-f]{4}){3}-[\da-f]{12})/i;
const WORD_START = /(?<=[a-z\d])(?=[-_.:])/i;

/**
 * Returns a function that shortens these names. Other names stay whole, as do those that would become equal.
 * @param {Iterable<string>} names
 */
export function shortener(names) {
  const entries = Array.from(new Set(names), (name) => ({ name, short: abbreviate(name) }));
  const long = entries.filter(({ short }) => short.length > MAX_WHOLE_LENGTH);
  for (const family of Map.groupBy(long, ({ short }) => short.split(WORD_START)[0]).values()) {
    omitCommonWords(family.map(({ short }) => short)).forEach((short, index) => (family[index].short = short));
  }
  const unique = [...Map.groupBy(entries, ({ short }) => short).values()].filter((equal) => equal.length === 1);
  const shortNames = new Map(unique.map(([{ name, short }]) => [name, short]));
  return (/** @type {string} */ name) => shortNames.get(name) ?? name;
}

/**
 * Shortens a name without regard to others.
 * @param {string} name
 */
export function abbreviate(name) {
  if (name.length <= MAX_WHOLE_LENGTH) {
    return name;
  }
  return name.match(UUID_START)?.[0] ?? name.replace(DOMAIN, '');
}

/**
 * Shortens an address. Its end stays, since it has the port and the end of an IPv6 address.
 * @param {string} address
 */
export function omitMiddle(address) {
  const half = MAX_WHOLE_LENGTH / 2;
  return address.length > MAX_WHOLE_LENGTH ? `${address.slice(0, half - 1)}…${address.slice(-half)}` : address;
}

/**
 * Keeps the first word, and the words from the first difference to the last.
 * @param {string[]} names
 */
function omitCommonWords(names) {
  const lists = names.map((name) => name.split(WORD_START));
  const start = firstDifference(lists);
  const fromEnd = firstDifference(lists.map((words) => words.toReversed()));
  return lists.map((words, index) => {
    const distinct = words.slice(start, words.length - fromEnd).join('');
    if (start < 0 || !distinct) {
      return names[index];
    }
    return words[0] + (start > 1 ? `…${distinct.slice(1)}` : distinct) + (fromEnd > 0 ? '…' : '');
  });
}

/** @param {string[][]} lists */
function firstDifference(lists) {
  return lists[0].findIndex((word, index) => lists.some((words) => words[index] !== word));
}
