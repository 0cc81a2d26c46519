// Three-way merges. A line, field or member that only one side has changed gets that side's value. Where both have
// changed it differently, the caller chooses.

import { alignLines, describeLines } from './align.js';
import { isEqual, keepLineEnds, splitLines } from './diff.js';

/**
 * What both sides have changed differently. Each side has its lines or values, and none if it has removed them.
 * @typedef {object} Conflict
 * @property {string} place The names of the enclosing fields, and the number of a line or item.
 * @property {unknown[]} mine
 * @property {unknown[]} theirs
 * @property {boolean} canJoin Whether there is room for both.
 */

/** @typedef {'mine' | 'theirs' | 'both'} Choice */
/** @typedef {(conflict: Conflict) => Choice} Chooser */
/**
 * @template T
 * @typedef {(versions: [base: T, mine: T, theirs: T], choose: Chooser, place: string) => T} Merger
 */

/**
 * @param {Conflict} conflict
 * @param {Chooser} choose
 */
function resolve(conflict, choose) {
  const { mine, theirs } = conflict;
  return { mine, theirs, both: [...theirs, ...mine] }[choose(conflict)];
}

/**
 * Merges objects by field and arrays by item. `undefined` stands for a field that is absent.
 * @type {Merger<any>}
 */
export function mergeValues(versions, choose, place) {
  const [base, mine, theirs] = versions;
  if (isEqual(base, theirs) || isEqual(mine, theirs)) {
    return mine;
  }
  if (isEqual(base, mine)) {
    return theirs;
  }
  if (Array.isArray(base) && Array.isArray(mine) && Array.isArray(theirs)) {
    return mergeLists(versions, choose, (index) => `${place}, item ${index + 1}`, JSON.stringify);
  }
  if (versions.every(isRecord)) {
    return mergeFields(versions, choose, place);
  }
  return resolve({ place, mine: listOf(mine), theirs: listOf(theirs), canJoin: false }, choose)[0];
}

/** @param {unknown} value */
function isRecord(value) {
  return Boolean(value) && Object.getPrototypeOf(value) === Object.prototype;
}

/** @param {unknown} value */
function listOf(value) {
  return value === undefined ? [] : [value];
}

/**
 * @param {Record<string, unknown>[]} versions
 * @param {Chooser} choose
 * @param {string} place
 * @param {Record<string, Merger<any>>} mergers For the fields that `mergeValues` does not suit.
 */
export function mergeFields(versions, choose, place, mergers = {}) {
  const [base, mine, theirs] = versions.map((version) => new Map(Object.entries(version)));
  const fields = [...new Set([...theirs.keys(), ...mine.keys()])].map((name) => {
    const merge = Object.hasOwn(mergers, name) ? mergers[name] : mergeValues;
    return [
      name,
      merge([base.get(name), mine.get(name), theirs.get(name)], choose, place ? `${place}, ${name}` : name),
    ];
  });
  return Object.fromEntries(fields.filter(([, value]) => value !== undefined));
}

/**
 * For members whose order means nothing. There are no conflicts.
 * @template T
 * @param {T[][]} versions
 */
export function mergeSets(versions) {
  const [base, mine, theirs] = versions.map((items) => new Map(items.map((item) => [JSON.stringify(item), item])));
  const members = [...new Map([...theirs, ...mine])];
  return members.filter(([key]) => !base.has(key) || (mine.has(key) && theirs.has(key))).map(([, item]) => item);
}

/**
 * Merges texts by line. JSON is merged by field if its lines conflict or give another result, and then laid out anew.
 * @type {Merger<unknown>}
 */
export function mergeText(versions, choose, place) {
  const [base, mine, theirs] = versions;
  const isText = typeof base === 'string' && typeof mine === 'string' && typeof theirs === 'string';
  if (!isText || new Set(versions).size < versions.length) {
    return mergeValues(versions, choose, place);
  }
  /** @param {Chooser} chooser */
  const byLine = (chooser) => {
    const lines = [base, mine, theirs].map(splitLines);
    return keepLineEnds(
      theirs,
      mergeLists(lines, chooser, (index) => `${place}, line ${index + 1}`, String).join('\n'),
    );
  };

  const documents = [parseDocument(base), parseDocument(mine), parseDocument(theirs)];
  if (documents.includes(undefined)) {
    return byLine(choose);
  }
  const merged = mergeValues([documents[0], documents[1], documents[2]], choose, place);
  const exact = [byLine(() => 'mine'), byLine(() => 'theirs')].find((text) => isEqual(parseDocument(text), merged));
  const indentation = theirs.match(/^[ \t]+/m)?.[0];
  return (
    exact ?? keepLineEnds(theirs, JSON.stringify(merged, null, indentation) + (/[\r\n]$/.test(theirs) ? '\n' : ''))
  );
}

/**
 * Parses a JSON object or array. Numbers keep their digits; a browser that cannot do that gets `undefined`.
 * @param {string} text
 * @returns {unknown}
 */
function parseDocument(text) {
  const { rawJSON } = /** @type {JSON & {rawJSON: (source: string) => object}} */ (JSON);
  /** @type {(key: string, value: unknown, context?: any) => unknown} */
  const revive = (_, value, context) => (typeof value === 'number' ? rawJSON(context.source) : value);
  try {
    return /^\s*[[{]/.test(text) ? JSON.parse(text, revive) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * What one side has made of a list.
 * @template T
 * @typedef {object} Edit
 * @property {T[][]} kept For each item of the base: its new value, or none.
 * @property {{item: T, origin?: number}[][]} inserted Before each item of the base, and at the end. `origin` is the
 *   position of a moved item in the base.
 * @property {Set<number | undefined>} moved The origins.
 */

/**
 * @template T
 * @param {string[]} before The lines of the base.
 * @param {T[]} items
 * @param {(item: T) => string} toLine
 * @returns {Edit<T>}
 */
function editOf(before, items, toLine) {
  const after = items.map((item) => toLine(item));
  const positions = alignLines(before, after);
  const [olds, news] = [before, after].map((lines) => describeLines(lines).map((line) => line.identity));
  const candidates = Map.groupBy(olds.keys(), (index) => olds[index]);
  /** @param {number} position */
  const originOf = (position) => {
    const [origin, ...others] = candidates.get(news[position]) ?? [];
    return news[position] && !others.length && positions[origin] < 0 ? origin : undefined;
  };

  /** @type {Edit<T>['inserted']} */
  const inserted = [];
  let next = 0;
  for (const position of [...positions, items.length]) {
    const added = position < 0 ? [] : items.slice(next, position);
    inserted.push(added.map((item, offset) => ({ item, origin: originOf(next + offset) })));
    next = Math.max(next, position + 1);
  }
  const kept = positions.map((position) => (position < 0 ? [] : [items[position]]));
  return { kept, inserted, moved: new Set(inserted.flat().map(({ origin }) => origin)) };
}

/**
 * Merges lists whose order matters.
 * @template T
 * @param {T[][]} versions
 * @param {Chooser} choose
 * @param {(index: number) => string} placeOf
 * @param {(item: T) => string} toLine
 */
function mergeLists([base, ...sides], choose, placeOf, toLine) {
  const lines = base.map((item) => toLine(item));
  const [mine, theirs] = sides.map((items) => editOf(lines, items, toLine));
  /**
   * An item that one side has moved gets the other side's change. If both have moved it, `mine` has its place.
   * @param {Edit<T>} own
   * @param {number} index
   */
  const insertions = (own, index) => {
    const other = own === mine ? theirs : mine;
    return own.inserted[index].flatMap(({ item, origin }) =>
      origin === undefined || (other.moved.has(origin) && own === mine) ? [item] : other.kept[origin],
    );
  };
  /** @param {number} index */
  const isMoved = (index) => mine.moved.has(index) || theirs.moved.has(index);
  const blocks = describeLines(lines);

  /** @type {unknown[][]} */
  const parts = [];
  for (let start = 0; ;) {
    parts.push(mergePart([[], insertions(mine, start), insertions(theirs, start)], choose, placeOf(start)));
    if (start === base.length) {
      return /** @type {T[]} */ (parts.flat());
    }
    // A line makes no sense without its block, so a block that one side has removed is one part.
    const block = Array.from({ length: blocks[start].end - start }, (_, offset) => start + offset);
    const isRemoved = [mine, theirs].some(({ kept }) => block.every((index) => !kept[index].length && !isMoved(index)));
    const indexes = isRemoved ? block : [start];
    const [left, right] = [mine, theirs].map((side) =>
      indexes.flatMap((index) => [...(index > start ? insertions(side, index) : []), ...side.kept[index]]),
    );
    if (!isMoved(start)) {
      parts.push(mergePart([indexes.map((index) => base[index]), left, right], choose, placeOf(start)));
    }
    start += indexes.length;
  }
}

/**
 * Merges what stands at one place of a list. An object whose first field has changed may have been replaced by another.
 * @param {unknown[][]} versions
 * @param {Chooser} choose
 * @param {string} place
 */
function mergePart(versions, choose, place) {
  const [base, mine, theirs] = versions;
  if (isEqual(base, theirs) || isEqual(mine, theirs)) {
    return mine;
  }
  if (isEqual(base, mine)) {
    return theirs;
  }
  const items = /** @type {Record<string, unknown>[]} */ (versions.map(([item]) => item));
  const isOneObject = items.every(
    (item) => isRecord(item) && isEqual(Object.entries(item)[0], Object.entries(items[0])[0]),
  );
  if (isOneObject) {
    return [mergeFields(items, choose, place)];
  }
  return resolve({ place, mine, theirs, canJoin: mine.length > 0 && theirs.length > 0 }, choose);
}
