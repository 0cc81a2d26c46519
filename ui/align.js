// Finds which line of one text has become which line of another. Rules and settings repeat their lines, so a line is
// also known by its name and by its block.

import { diffLines } from './diff.js';

/** The alignment is quadratic. Beyond this many pairs of lines, it is done for each hunk. */
const MAX_PAIRS = 1_000_000;
/** What a pair of lines adds to the score of an alignment. One equal line outweighs several similar ones. */
const SCORES = { equal: 8, similar: 2, unrelated: 0.01, sameBlock: 2, sameNeighbour: 0.25 };
/** The first field of an object in JSON, or the key of a setting. */
const NAME = /^\{.*?,|^[^=:]*[=:]/;

/**
 * Returns for each line of `before` the position of the line that it has become in `after`, or -1 if it was removed.
 * @param {string[]} before
 * @param {string[]} after
 */
export function alignLines(before, after) {
  if (before.length * after.length <= MAX_PAIRS) {
    return bestAlignment(before, after);
  }
  /** @type {number[]} */
  const positions = [];
  let shift = 0;
  for (const { start, removed, added } of [
    ...diffLines(before, after),
    { start: before.length, removed: [], added: [] },
  ]) {
    while (positions.length < start) {
      positions.push(positions.length + shift);
    }
    const isSmall = removed.length * added.length <= MAX_PAIRS;
    for (const position of isSmall ? bestAlignment(removed, added) : removed.map(() => -1)) {
      positions.push(position < 0 ? position : start + shift + position);
    }
    shift += added.length - removed.length;
  }
  return positions;
}

/**
 * @param {string[]} before
 * @param {string[]} after
 */
function bestAlignment(before, after) {
  const scoreOf = scorer(before, after);
  // The best score for the lines from these two positions on.
  const best = Array.from({ length: before.length + 1 }, () => new Float64Array(after.length + 1));
  for (let old = before.length - 1; old >= 0; old--) {
    for (let next = after.length - 1; next >= 0; next--) {
      best[old][next] = Math.max(
        best[old + 1][next],
        best[old][next + 1],
        best[old + 1][next + 1] + scoreOf(old, next),
      );
    }
  }

  let position = 0;
  return before.map((_, old) => {
    for (; position < after.length; position++) {
      if (best[old][position] === best[old + 1][position + 1] + scoreOf(old, position)) {
        return position++;
      }
      if (best[old][position] === best[old + 1][position]) {
        break;
      }
    }
    return -1;
  });
}

/**
 * Returns a function that rates how likely one line has become another.
 * @param {string[]} before
 * @param {string[]} after
 */
function scorer(before, after) {
  const [olds, news] = [before, after].map(describeLines);
  // What occurs once on each side has not become anything else.
  const bindings = /** @type {const} */ (['identity', 'name', 'head']).map((trait) => {
    const [left, right] = [olds, news].map((lines) => lines.map((line) => line[trait]));
    const counted = trait === 'head' ? [before, after] : [left, right];
    const groups = counted.map((texts) => Map.groupBy(texts, (text) => text));
    /** @param {string} text */
    const bound = (text) => (text && groups.every((group) => group.get(text)?.length === 1) ? text : '');
    return [left.map(bound), right.map(bound)];
  });

  return (/** @type {number} */ old, /** @type {number} */ next) => {
    if (bindings.some(([left, right]) => left[old] !== right[next])) {
      return -Infinity;
    }
    const [left, right] = [before[old], after[next]];
    const neighbours = Number(before[old - 1] === after[next - 1]) + Number(before[old + 1] === after[next + 1]);
    return (
      (left === right ? SCORES.equal : SCORES.unrelated + SCORES.similar * similarity(left, right)) +
      (olds[old].head && olds[old].head === news[next].head ? SCORES.sameBlock : 0) +
      neighbours * SCORES.sameNeighbour
    );
  };
}

/**
 * Returns for each line the first line of its block, its text and its name within that block, and the end of the block
 * that it begins. Blocks are judged by indentation, and a closing bracket belongs to its block.
 * @param {string[]} lines
 */
export function describeLines(lines) {
  /** @type {{line: string, depth: number, description: {end: number}}[]} */
  const open = [];
  return lines.map((line, index) => {
    const indentation = line.search(/\S/);
    if (indentation < 0) {
      return { head: '', identity: '', name: '', end: index + 1 };
    }
    const depth = indentation + Number(/^\s*[\]})]/.test(line));
    while ((open.at(-1)?.depth ?? -1) >= depth) {
      open.pop();
    }
    open.forEach(({ description }) => (description.end = index + 1));

    const head = open.at(-1)?.line ?? '';
    const name = line.match(NAME)?.[0] ?? line;
    const description = { head, identity: `${head}\n${line}`, name: `${head}\n${name}`, end: index + 1 };
    open.push({ line, depth, description });
    return description;
  });
}

/**
 * The share of two lines that their common start and end make up.
 * @param {string} left
 * @param {string} right
 */
function similarity(left, right) {
  const shorter = Math.min(left.length, right.length);
  let start = 0;
  while (start < shorter && left[start] === right[start]) {
    start++;
  }
  let end = 0;
  while (start + end < shorter && left[left.length - 1 - end] === right[right.length - 1 - end]) {
    end++;
  }
  return (start + end) / Math.max(left.length, right.length);
}
