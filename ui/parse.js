// Parses what was typed into a field. Each field's placeholder says what an empty field means, and may be typed too.

/** What was typed cannot be sent. The message is for the user. */
export class InputError extends Error {
  /** @param {unknown} error Any other is a bug, and is thrown again. */
  static messageOf(error) {
    if (error instanceof InputError) {
      return error.message;
    }
    throw error;
  }
}

/** @type {Record<string, number>} */
const UNIT_SECONDS = { s: 1, m: 60, min: 60, h: 3600, d: 86_400, w: 604_800 };
const DURATION_PART = /(\d+(?:\.\d+)?) *(s|min|m|h|d|w) */g;
const ALL_DATACENTERS = ['all', 'all datacenters', '*'];

/**
 * @param {string} text
 * @param {string} placeholder
 */
export function isBlank(text, placeholder) {
  return ['', placeholder].includes(text.trim().toLowerCase());
}

/** @param {string} text Names with commas or spaces between them. */
export function splitNames(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/**
 * Returns a duration as the API takes it, which has no days or weeks; `undefined` for none.
 * @param {string} text
 * @param {string} placeholder
 */
export function parseDuration(text, placeholder) {
  if (isBlank(text, placeholder)) {
    return undefined;
  }
  const parts = [...text.matchAll(DURATION_PART)];
  const seconds = Math.round(parts.reduce((sum, [, count, unit]) => sum + Number(count) * UNIT_SECONDS[unit], 0));
  // The API would take zero for no limit.
  if (text.replace(DURATION_PART, '').trim() || seconds === 0) {
    throw new InputError(`“${text}” is no duration. Enter one such as 10m, 24h or 30d, or “${placeholder}”.`);
  }
  return `${seconds}s`;
}

/** @param {string} text */
export function parseDatacenter(text) {
  const name = text.trim().toLowerCase();
  if (!/^[\w-]+$/.test(name) || ALL_DATACENTERS.includes(name)) {
    throw new InputError(`“${text}” is not the name of one datacenter.`);
  }
  return name;
}

/** @param {string} text */
export function isAllDatacenters(text) {
  return ALL_DATACENTERS.some((word) => isBlank(text, word));
}

/**
 * Returns no names for all datacenters.
 * @param {string} text
 */
export function parseDatacenters(text) {
  return isAllDatacenters(text) ? [] : splitNames(text).map(parseDatacenter);
}

/**
 * The API would take a list or `namespace/name` for one name, which then matches nothing.
 * @param {string} text
 * @param {string[]} registered These are accepted whatever they contain.
 */
export function parseName(text, registered = []) {
  const name = text.trim();
  if (!/^[^\s,;/]+$/.test(name) && !registered.includes(name)) {
    throw new InputError(`“${text}” is not one name. Enter a single one, without commas, spaces or slashes.`);
  }
  return name;
}
