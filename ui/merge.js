// Three-way merges. A line, field or member that only one side has changed gets that side's value. Where both have
// changed it differently, the caller chooses.

import { alignLines, certainPairs, describeLines, uniquePositions } from './align.js';
import { isEqual, keepLineEnds, splitLines } from './diff.js';

/** @import { Line } from './align.js' */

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
 * Takes the items of the side that has changed them, and asks if both have.
 * @template T
 * @param {T[][]} versions
 * @param {Chooser} choose
 * @param {string} place
 * @param {boolean} canJoin
 */
function mergeOrAsk(versions, choose, place, canJoin) {
  const [base, mine, theirs] = versions;
  if (!isDisputed(versions)) {
    return isEqual(base, mine) ? theirs : mine;
  }
  return { mine, theirs, both: [...theirs, ...mine] }[choose({ place, mine, theirs, canJoin })];
}

/**
 * Merges objects by field and arrays by item. `undefined` stands for a field that is absent.
 * @type {Merger<any>}
 */
export function mergeValues(versions, choose, place) {
  const [base, mine, theirs] = versions;
  if (!isDisputed(versions)) {
    return mergeWhole(versions, choose, place);
  }
  if (Array.isArray(base) && Array.isArray(mine) && Array.isArray(theirs)) {
    return listMerger(versions, (index) => `${place}, item ${index + 1}`, JSON.stringify)(choose);
  }
  return (versions.every(isRecord) ? mergeFields : mergeWhole)(versions, choose, place);
}

/**
 * For a value whose parts make no sense alone.
 * @type {Merger<any>}
 */
export function mergeWhole(versions, choose, place) {
  return mergeOrAsk(versions.map(listOf), choose, place, false)[0];
}

/** @param {unknown[]} versions */
function isDisputed([base, mine, theirs]) {
  return !isEqual(base, theirs) && !isEqual(mine, theirs) && !isEqual(base, mine);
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
 * For members that have details. Those with one name merge as a whole.
 * @template T
 * @param {T[][]} versions
 * @param {Chooser} choose
 * @param {(member: T) => string} nameOf
 */
export function mergeNamed(versions, choose, nameOf) {
  const [base, mine, theirs] = versions.map((members) => Map.groupBy(members, nameOf));
  return [...new Set([...mine.keys(), ...theirs.keys()])].flatMap((name) => {
    const members = [base, mine, theirs].map((groups) => groups.get(name) ?? []);
    return mergeOrAsk(members, choose, name, false);
  });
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
  const lines = [base, mine, theirs].map(splitLines);
  const mergeLines = listMerger(lines, (index) => `${place}, line ${index + 1}`, String);
  const outcomes = [mergeLines(() => 'mine'), mergeLines(() => 'theirs')];
  /** @param {string[]} merged */
  const toText = (merged) => keepLineEnds(theirs, merged.join('\n'));

  const documents = [parseDocument(base), parseDocument(mine), parseDocument(theirs)];
  if (documents.includes(undefined)) {
    // A line must not end up in a block in which neither side has it.
    const known = new Set(lines.slice(1).flatMap((side) => describeLines(side).map((line) => line.identity)));
    const isSound = outcomes.every((merged) => describeLines(merged).every((line) => known.has(line.identity)));
    return isSound ? toText(mergeLines(choose)) : mergeWhole(versions, choose, place);
  }
  const merged = mergeValues([documents[0], documents[1], documents[2]], choose, place);
  const exact = outcomes.map(toText).find((text) => isEqual(parseDocument(text), merged));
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
 * What one side has made of a list. An item's origin is its position in the base, or the name of a new one.
 * @template T
 * @typedef {object} Edit
 * @property {T[][]} kept For each item of the base: its new value, or none if it was removed or moved.
 * @property {{item: T, origin?: number | string}[][]} inserted Before each item of the base, and at the end.
 * @property {Map<number | string | undefined, T[]>} placed The inserted items by their origins.
 */

/**
 * @template T
 * @param {Line[]} olds The lines of the base.
 * @param {T[]} items
 * @param {(item: T) => string} toLine
 * @returns {Edit<T>}
 */
function editOf(olds, items, toLine) {
  const news = describeLines(items.map((item) => toLine(item)));
  const pairs = certainPairs(olds, news);
  const positions = alignLines(olds, news, pairs);
  const oldNames = new Set(olds.map((line) => line.name));
  /** @type {Map<number, number | string>} */
  const origins = new Map([...pairs].map(([old, position]) => [position, old]));
  for (const [name, position] of uniquePositions(news.map((line) => line.name))) {
    if (!oldNames.has(name)) {
      origins.set(position, name);
    }
  }

  /** @type {Edit<T>['inserted']} */
  const inserted = [];
  let next = 0;
  for (const position of [...positions, items.length]) {
    const added = position < 0 ? [] : items.slice(next, position);
    inserted.push(added.map((item, offset) => ({ item, origin: origins.get(next + offset) })));
    next = Math.max(next, position + 1);
  }
  const kept = positions.map((position) => (position < 0 ? [] : [items[position]]));
  return { kept, inserted, placed: new Map(inserted.flat().map(({ item, origin }) => [origin, [item]])) };
}

/**
 * Returns a function that merges lists whose order matters.
 * @template T
 * @param {T[][]} versions
 * @param {(index: number) => string} placeOf
 * @param {(item: T) => string} toLine
 * @returns {(choose: Chooser) => T[]}
 */
function listMerger([base, ...sides], placeOf, toLine) {
  const lines = describeLines(base.map((item) => toLine(item)));
  const edits = sides.map((items) => editOf(lines, items, toLine));
  const [mine, theirs] = edits;

  /**
   * An item that one side has moved gets the other side's change. If both have placed it, `mine` has its place.
   * @param {Edit<T>} own
   * @param {number} index
   * @param {Chooser} choose
   */
  const insertions = (own, index, choose) =>
    own.inserted[index].flatMap(({ item, origin }) => {
      if (origin === undefined) {
        return [item];
      }
      if (own === theirs && mine.placed.has(origin)) {
        return [];
      }
      const isOld = typeof origin === 'number';
      const values = edits.map(({ placed, kept }) => placed.get(origin) ?? (isOld ? kept[origin] : []));
      return mergePart([isOld ? [base[origin]] : [], ...values], choose, placeOf(isOld ? origin : index));
    });

  return (choose) => {
    /** @type {unknown[][]} */
    const parts = [];
    for (let start = 0; ;) {
      parts.push(mergePart([[], ...edits.map((side) => insertions(side, start, choose))], choose, placeOf(start)));
      if (start === base.length) {
        return /** @type {T[]} */ (parts.flat());
      }
      if (edits.some(({ placed }) => placed.has(start))) {
        start++;
        continue;
      }
      // A line means something else under another head, so a block whose head has changed is one part.
      const isWhole = edits.some(({ kept }) => !isEqual(kept[start], [base[start]]));
      const end = isWhole ? lines[start].end : start + 1;
      const values = edits.map((side) =>
        side.kept
          .slice(start, end)
          .flatMap((kept, offset) => [...(offset ? insertions(side, start + offset, choose) : []), ...kept]),
      );
      parts.push(mergePart([base.slice(start, end), ...values], choose, placeOf(start)));
      start = end;
    }
  };
}

/**
 * Merges what stands at one place of a list. An object whose first field has changed may have been replaced by another.
 * @param {unknown[][]} versions
 * @param {Chooser} choose
 * @param {string} place
 */
function mergePart(versions, choose, place) {
  const [, mine, theirs] = versions;
  const items = /** @type {Record<string, unknown>[]} */ (versions.map(([item]) => item));
  const isOneObject = items.every(
    (item) => isRecord(item) && isEqual(Object.entries(item)[0], Object.entries(items[0])[0]),
  );
  return isOneObject && isDisputed(versions)
    ? [mergeFields(items, choose, place)]
    : mergeOrAsk(versions, choose, place, mine.length > 0 && theirs.length > 0);
}
