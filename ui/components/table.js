// Tables with sorting and pages. The URL holds both: `sort=name`, `sort=-name` for the reverse, and `page=2`.

import { html, stableOrder } from '../dom.js';
import { compareNames } from '../format.js';
import { queryParameter, urlWithParameter } from '../router.js';
import { searchText } from '../search.js';
import { loadingPlaceholder, mutedText, noMatches, textLink } from './elements.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { Content } from '../dom.js' */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} heading
 * @property {(item: T) => Content} cell
 * @property {(left: T, right: T) => number} [compare] Makes the column sortable.
 * @property {string} [style] The class of its cells.
 * @property {boolean} [isHidden]
 */

const PAGE_SIZE = 100;

/**
 * @template T
 * @param {(item: T) => string | undefined} textOf
 * @returns {(left: T, right: T) => number}
 */
export function byText(textOf) {
  return (left, right) => compareNames(textOf(left) ?? '', textOf(right) ?? '');
}

/**
 * Sorted by the column that the URL names, or else by the first sortable one. Equal items keep their order, as do the
 * results of a search, which has put the best first.
 * @template T
 * @param {string} plural What the items are.
 * @param {Cached<T[]>} items
 * @param {Column<T>[]} allColumns
 */
export function dataTable(plural, items, allColumns) {
  if (!items) {
    return items === null ? html('p.empty', `The ${plural} cannot be read.`) : loadingPlaceholder();
  }
  if (!items.length) {
    return noMatches(plural);
  }
  const columns = allColumns.filter((column) => !column.isHidden);
  const sortable = columns.filter((column) => column.compare);
  const requested = queryParameter('sort');
  const sorted =
    sortable.find((column) => sortKey(column) === requested.replace(/^-/, '')) ??
    (searchText() ? undefined : sortable[0]);
  const direction = requested.startsWith('-') ? -1 : 1;
  const { visible, pager } = paginate(
    items.toSorted((left, right) => direction * (sorted?.compare?.(left, right) ?? 0)),
  );
  const headings = columns.map((column) => headingCell(column, column === sorted ? direction : 0));
  const rows = visible.map((item) =>
    html(
      'tr',
      columns.map((column) => html('td', { class: column.style }, column.cell(item))),
    ),
  );
  return [
    html('table.list', stableOrder(Boolean(pager)), html('thead', html('tr', headings)), html('tbody', rows)),
    pager,
  ];
}

/** @param {{heading: string}} column */
function sortKey(column) {
  return column.heading.toLowerCase().replaceAll(' ', '-');
}

/**
 * @template T
 * @param {Column<T>} column
 * @param {number} direction 1 or -1 if the table is sorted by it, else 0.
 */
function headingCell(column, direction) {
  if (!column.compare) {
    return html('th', { class: column.style }, column.heading);
  }
  const href = urlWithParameter('sort', (direction > 0 ? '-' : '') + sortKey(column));
  const order = direction > 0 ? 'ascending' : 'descending';
  return html('th.sortable', { 'aria-sort': direction !== 0 && order }, textLink(href, column.heading));
}

/**
 * Returns the items of the current page, and the links to the other pages.
 * @template T
 * @param {T[]} items
 * @param {number} selectedIndex Its page is shown, unless the URL names one.
 */
export function paginate(items, selectedIndex = 0) {
  const lastPage = Math.ceil(items.length / PAGE_SIZE);
  const requested = Number.parseInt(queryParameter('page')) || Math.floor(selectedIndex / PAGE_SIZE) + 1;
  const page = Math.max(1, Math.min(requested, lastPage));
  const start = (page - 1) * PAGE_SIZE;
  const visible = items.slice(start, start + PAGE_SIZE);

  /**
   * @param {string} label
   * @param {number} target
   */
  const link = (label, target) =>
    target === page || target < 1 || target > lastPage
      ? mutedText(label)
      : html('a', { href: urlWithParameter('page', String(target)), click: showStartOfList }, label);
  const pager =
    lastPage > 1 &&
    html(
      'p.pager',
      link('First', 1),
      link('Previous', page - 1),
      html('b', `${start + 1}–${start + visible.length} of ${items.length}`),
      link('Next', page + 1),
      link('Last', lastPage),
    );
  return { visible, pager };
}

/**
 * The pager follows its list.
 * @param {Event} event
 */
function showStartOfList(event) {
  const list = /** @type {Element} */ (event.target).parentElement?.previousElementSibling;
  list?.scrollTo(0, 0);
  list?.scrollIntoView();
}
