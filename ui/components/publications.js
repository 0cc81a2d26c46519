// The addresses at which API gateways publish a service, and those that a gateway publishes.

import { queryPublications } from '../api/mesh.js';
import { html } from '../dom.js';
import { mutedText, resourceLink, section, shortList } from './elements.js';

/** @import { Publication } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const MAX_ROWS = 100;

/** @param {string} service */
export function publicationSections(service) {
  const found = queryPublications(service);
  return [
    addressList('Public addresses', found?.Addresses ?? [], (row) => [
      mutedText('through '),
      resourceLink('services', row.Gateway),
    ]),
    addressList('Published', found?.Published ?? [], destination),
  ];
}

/**
 * @param {string} heading
 * @param {Publication[]} rows
 * @param {(row: Publication) => Content} otherEnd
 */
function addressList(heading, rows, otherEnd) {
  const { shown, more } = shortList(heading, rows, MAX_ROWS);
  const items = shown.map((row) =>
    html(
      'li',
      row.IsLink ? html('a', { href: row.Address, rel: 'noreferrer' }, row.Address) : row.Address,
      row.Conditions && mutedText(` (${row.Conditions})`),
      ' ',
      otherEnd(row),
      row.Problem && html('span.reason', `Not served: ${row.Problem}.`),
    ),
  );
  return rows.length > 0 && section(heading, html('ul.publications', items), more);
}

/** @param {Publication} row */
function destination(row) {
  if (row.Redirect) {
    return mutedText(`redirects to ${row.Redirect}`);
  }
  return row.Services.map((name, position) => [mutedText(position ? ' and ' : 'to '), resourceLink('services', name)]);
}
