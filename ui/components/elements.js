// Text, links, tables and placeholders.

import { html, stableOrder } from '../dom.js';
import { formatDuration } from '../format.js';
import { pageUrl } from '../router.js';
import { secondsSince } from '../store.js';

/** @import { Content } from '../dom.js' */

/** The most services, instances, nodes or checks that a table shows. */
export const MAX_TABLE_ROWS = 100;

const HIGHLIGHT_SECONDS = 3;

/** @param {Content[]} content */
export function mutedText(...content) {
  return html('span.quiet', content);
}

/** @param {Content[]} content */
export function mutedParagraph(...content) {
  return html('p.quiet', content);
}

/**
 * @param {string} href
 * @param {Content} content
 */
export function textLink(href, content) {
  return html('a', { href }, content);
}

/**
 * @param {'services' | 'nodes'} view
 * @param {string} name
 */
export function resourceLink(view, name) {
  return textLink(pageUrl(view, name), name);
}

/**
 * A link that identifies its row, for keyboard navigation and `stableOrder`.
 * @param {'services' | 'nodes'} view
 * @param {string} name
 */
export function rowLink(view, name) {
  return html('a', { href: pageUrl(view, name), 'data-row': true }, name);
}

/**
 * @param {Content[][]} rows
 * @param {{headings?: string[], wideColumn?: number}} options
 */
export function dataTable(rows, { headings, wideColumn } = {}) {
  const headerCells = headings?.map((heading) => html('th', heading));
  const bodyRows = rows.map((row) => {
    const cells = row.map((content, column) => html(column === wideColumn ? 'td.why' : 'td', content));
    return html('tr', cells);
  });
  return html(
    'table.list',
    stableOrder(),
    headerCells && html('thead', html('tr', headerCells)),
    html('tbody', bodyRows),
  );
}

/**
 * Reports how many items a truncated list omits, if any.
 * @param {unknown[]} items
 * @param {number} limit
 */
export function overflowNote(items, limit, noun = '') {
  return items.length > limit && mutedParagraph(`and ${items.length - limit} more ${noun}`);
}

/**
 * Returns the class that highlights a row just after it has changed.
 * @param {string} time
 */
export function highlightClass(time) {
  return secondsSince(time) < HIGHLIGHT_SECONDS && 'new';
}

/** @param {string | undefined} time */
export function elapsedTime(time) {
  if (!time) {
    return null;
  }
  return html(
    'time',
    { class: highlightClass(time), title: new Date(time).toString() },
    formatDuration(secondsSince(time)),
  );
}

export function loadingSkeleton() {
  return Array.from({ length: 3 }, () => html('div.bone'));
}

/**
 * @param {string} kind
 * @param {string} name
 */
export function notFound(kind, name) {
  const changesUrl = `${pageUrl('changes')}?since=24h&about=${encodeURIComponent(name)}`;
  return [
    html('h1', `No ${kind} ${name}`),
    mutedParagraph('It may be gone. ', textLink(changesUrl, 'See what has changed')),
  ];
}

/**
 * @param {'services' | 'nodes'} view
 * @param {string[]} filters
 */
export function noMatches(view, ...filters) {
  return mutedParagraph(`No ${view} fit “${filters.join(' ').trim()}”. `, textLink(pageUrl(view), 'Show all'));
}
