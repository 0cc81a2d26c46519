// Finds which line of one text has become which line of another. Rules and settings repeat their lines, so a line is
// also known by its name and by its block.

/** The search for the best alignment is quadratic. Beyond this many pairs of lines, they all count as replaced. */
const MAX_PAIRS = 1_000_000;
/** How many characters of the enclosing heads tell blocks apart, and how many are compared at each end of a line. */
const MAX_COMPARED = 128;
/** What a pair of lines adds to the score of an alignment. One equal line outweighs several similar ones. */
const SCORES = { equal: 8, similar: 2, unrelated: 0.01, sameBlock: 2, sameNeighbour: 0.25 };
/** The first field of an object in JSON, or the key of a setting. */
const NAME = /^\{.*?,|^[^=:]*[=:]/;
/** The head of a section in INI or TOML. */
const SECTION = /^\[+[a-z][^\]]*\]+\s*$/i;

/**
 * @typedef {object} Line
 * @property {string} text
 * @property {string} [parent] The first line of the enclosing block.
 * @property {string} head Stands for the heads of the enclosing blocks.
 * @property {string} identity The text within its block, without indentation.
 * @property {string} name The same, up to the value.
 * @property {number} end The position after the block that this line begins.
 */

/**
 * Blocks are judged by indentation and sections. A closing bracket belongs to its block.
 * @param {string[]} texts
 * @returns {Line[]}
 */
export function describeLines(texts) {
  /** @type {{depth: number, line: Line}[]} */
  const open = [];
  return texts.map((text, index) => {
    const content = text.trim();
    if (!content) {
      return { text, head: '', identity: '', name: '', end: index + 1 };
    }
    // In YAML, the items of a list need no indentation.
    const depth = SECTION.test(text) ? -1 : text.search(/\S/) + Number(/^([\]})]|- )/.test(content));
    while ((open.at(-1)?.depth ?? -Infinity) >= depth) {
      open.pop();
    }
    open.forEach(({ line }) => (line.end = index + 1));

    const parent = open.at(-1)?.line;
    const head = parent?.identity.slice(-MAX_COMPARED) ?? '';
    const name = content.match(NAME)?.[0] ?? content;
    const line = {
      text,
      parent: parent?.text,
      head,
      identity: `${head}\n${content}`,
      name: `${head}\n${name}`,
      end: index + 1,
    };
    open.push({ depth, line });
    return line;
  });
}

/**
 * The position of each text that only one line has.
 * @param {string[]} texts
 */
export function uniquePositions(texts) {
  const groups = Map.groupBy(texts.keys(), (position) => texts[position]);
  return new Map([...groups].flatMap(([text, [first, ...others]]) => (text && !others.length ? [[text, first]] : [])));
}

/**
 * Pairs the lines whose identity, or else name, occurs once on each side. They have not become anything else.
 * @param {Line[]} olds
 * @param {Line[]} news
 * @returns {Map<number, number>} New positions by old ones, in the old order.
 */
export function certainPairs(olds, news) {
  const [byIdentity, byName] = /** @type {const} */ (['identity', 'name']).map((trait) => {
    const [left, right] = [olds, news].map((lines) => uniquePositions(lines.map((line) => line[trait])));
    return olds.map((line) => (left.has(line[trait]) ? right.get(line[trait]) : undefined));
  });
  return new Map(
    olds.flatMap((_, old) => {
      const position = byIdentity[old] ?? byName[old];
      return position === undefined ? [] : [[old, position]];
    }),
  );
}

/**
 * Returns for each old line the position of the line that it has become, or -1 if it was removed or moved.
 * @param {Line[]} olds
 * @param {Line[]} news
 * @param {Map<number, number>} pairs From `certainPairs`.
 */
export function alignLines(olds, news, pairs) {
  const scoreOf = scorer(olds, news, pairs);
  const positions = olds.map(() => -1);
  let [old, next] = [0, 0];
  for (let [oldEnd, end] of [...longestRising([...pairs]), [olds.length, news.length]]) {
    const resume = [oldEnd + 1, end + 1];
    if (oldEnd < olds.length) {
      positions[oldEnd] = end;
    }
    /** @type {(left: number, right: number) => boolean} */
    const isTrimmed = (left, right) =>
      (oldEnd - old) * (end - next) > MAX_PAIRS && olds[left].identity === news[right].identity;
    while (isTrimmed(old, next)) {
      positions[old++] = next++;
    }
    while (isTrimmed(oldEnd - 1, end - 1)) {
      positions[--oldEnd] = --end;
    }
    if ((oldEnd - old) * (end - next) <= MAX_PAIRS) {
      const found = bestAlignment(oldEnd - old, end - next, (left, right) => scoreOf(old + left, next + right));
      found.forEach((offset, index) => (positions[old + index] = offset < 0 ? offset : next + offset));
    }
    [old, next] = resume;
  }
  return positions;
}

/**
 * The most pairs that keep their order, found as in patience sorting.
 * @param {[number, number][]} pairs
 */
function longestRising(pairs) {
  /** @typedef {{pair: [number, number], previous?: Chain}} Chain */
  /** @type {Chain[]} For each length, the chain with the lowest end. */
  const chains = [];
  for (const pair of pairs) {
    let [low, high] = [0, chains.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (chains[middle].pair[1] < pair[1]) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    chains[low] = { pair, previous: chains[low - 1] };
  }
  const rising = [];
  for (let chain = chains.at(-1); chain; chain = chain.previous) {
    rising.push(chain.pair);
  }
  return rising.reverse();
}

/**
 * @param {number} oldCount
 * @param {number} newCount
 * @param {(old: number, next: number) => number} scoreOf
 */
function bestAlignment(oldCount, newCount, scoreOf) {
  // The best score for the lines from these two positions on.
  const best = Array.from({ length: oldCount + 1 }, () => new Float64Array(newCount + 1));
  for (let old = oldCount - 1; old >= 0; old--) {
    for (let next = newCount - 1; next >= 0; next--) {
      best[old][next] = Math.max(
        best[old + 1][next],
        best[old][next + 1],
        best[old + 1][next + 1] + scoreOf(old, next),
      );
    }
  }

  let position = 0;
  return Array.from({ length: oldCount }, (_, old) => {
    for (; position < newCount; position++) {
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
 * @param {Line[]} olds
 * @param {Line[]} news
 * @param {Map<number, number>} pairs
 */
function scorer(olds, news, pairs) {
  const paired = new Set(pairs.values());
  // A line stays in its block, if both sides have that.
  const keptHeads = new Set([...paired].map((position) => news[position].identity.slice(-MAX_COMPARED)));
  const oldHeads = new Set(olds.map((line) => line.head));

  return (/** @type {number} */ old, /** @type {number} */ next) => {
    const [left, right] = [olds[old], news[next]];
    const hasLeftBlock =
      left.head !== right.head && (keptHeads.has(left.head) || (keptHeads.has(right.head) && oldHeads.has(right.head)));
    if (hasLeftBlock || pairs.has(old) || paired.has(next)) {
      return -Infinity;
    }
    const neighbours = [-1, 1].filter((offset) => olds[old + offset]?.text === news[next + offset]?.text).length;
    return (
      (left.text === right.text
        ? SCORES.equal
        : SCORES.unrelated + SCORES.similar * similarity(left.text, right.text)) +
      (left.head && left.head === right.head ? SCORES.sameBlock : 0) +
      neighbours * SCORES.sameNeighbour
    );
  };
}

/**
 * The share of two lines that their common start and end make up.
 * @param {string} left
 * @param {string} right
 */
function similarity(left, right) {
  const shorter = Math.min(left.length, right.length);
  let start = 0;
  while (start < Math.min(shorter, MAX_COMPARED) && left[start] === right[start]) {
    start++;
  }
  let end = 0;
  while (
    end < Math.min(shorter - start, MAX_COMPARED) &&
    left[left.length - 1 - end] === right[right.length - 1 - end]
  ) {
    end++;
  }
  return (start + end) / Math.max(left.length, right.length);
}
