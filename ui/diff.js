// Compares values, and texts by lines.

/** @typedef {{start: number, removed: string[], added: string[]}} Hunk `start` counts the lines of the old text. */

const LINE_END = /\r\n|\r|\n/g;
/** The search for the end of a hunk is quadratic. Beyond this many lines, the rest of the text is one hunk. */
const MAX_HUNK_LINES = 1000;

/**
 * @param {unknown} left
 * @param {unknown} right
 */
export function isEqual(left, right) {
  return left === right || JSON.stringify(left) === JSON.stringify(right);
}

/** @param {string} text */
export function splitLines(text) {
  return text.split(LINE_END);
}

/**
 * @param {string[]} before
 * @param {string[]} after
 */
export function diffLines(before, after) {
  let common = 0;
  while (common < Math.min(before.length, after.length) && before.at(-1 - common) === after.at(-1 - common)) {
    common++;
  }
  const [left, right] = [before, after].map((lines) => lines.slice(0, lines.length - common));

  /** @type {Hunk[]} */
  const hunks = [];
  let [start, position] = [0, 0];
  while (start < left.length || position < right.length) {
    const [end, nextPosition] = nextCommonLine(left, right, start, position);
    if (end > start || nextPosition > position) {
      hunks.push({ start, removed: left.slice(start, end), added: right.slice(position, nextPosition) });
    }
    [start, position] = [end + 1, nextPosition + 1];
  }
  return hunks;
}

/**
 * Returns the nearest positions at which both sides have the same line, or else their ends.
 * @param {string[]} left
 * @param {string[]} right
 * @param {number} leftStart
 * @param {number} rightStart
 */
function nextCommonLine(left, right, leftStart, rightStart) {
  for (let distance = 0; distance <= MAX_HUNK_LINES; distance++) {
    for (let skipped = 0; skipped <= distance && leftStart + skipped < left.length; skipped++) {
      if (left[leftStart + skipped] === right[rightStart + distance - skipped]) {
        return [leftStart + skipped, rightStart + distance - skipped];
      }
    }
  }
  return [left.length, right.length];
}

/**
 * A textarea turns every line end into `\n`. This gives each line the end that it had, and a new line that of the
 * line before it.
 * @param {string} original
 * @param {string} typed
 */
export function keepLineEnds(original, typed) {
  if (!original.includes('\r')) {
    return typed;
  }
  const ends = original.match(LINE_END) ?? [];
  const lines = splitLines(typed);

  /** @type {number[]} For each typed line, the original line whose end it takes. */
  const sources = [];
  let next = 0;
  for (const { start, removed, added } of diffLines(splitLines(original), lines)) {
    while (next < start) {
      sources.push(next++);
    }
    next += removed.length;
    added.forEach((_, index) => sources.push(index < added.length - 1 ? Math.min(start + index, next - 1) : next - 1));
  }
  while (sources.length < lines.length) {
    sources.push(next++);
  }

  /** @param {number} index */
  const endOf = (index) => ends[Math.max(0, Math.min(sources[index], ends.length - 1))];
  const ended = lines.map((line, index) => (index < lines.length - 1 ? line + endOf(index) : line));
  // After a lone `\r`, the `\n` of an empty line would be read as part of the same line end.
  return ended.map((line, index) => (line === '\n' && ended[index - 1]?.endsWith('\r') ? '\r\n' : line)).join('');
}
