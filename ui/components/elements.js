// Text, links and placeholders.

import { html } from '../dom.js';
import { formatDuration } from '../format.js';
import { pageUrl, queryParameter, renderImmediately, withQuery } from '../router.js';
import { agent, datacenterQuery, outage, secondsSince, shortNodeName, store } from '../store.js';

/** @import { Content } from '../dom.js' */

const FILTER_PARAMETERS = ['q', 'tag', 'state', 'version', 'group', 'kind', 'source', 'uses'];
const HIGHLIGHT_SECONDS = 3;
/** How many further items one click shows. */
const EXTENSION = 500;

/** @type {Map<string, number>} How many items beyond its limit each opened list shows. */
const extensions = new Map();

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
  return textLink(pageUrl(view, name), view === 'nodes' ? nodeName(name) : name);
}

/**
 * The short name, with the whole one as its tooltip.
 * @param {string} name
 */
export function nodeName(name) {
  return html('span', { title: name }, shortNodeName(name));
}

/**
 * A link that identifies its row, for keyboard navigation and `stableOrder`.
 * @param {string} href
 * @param {Content} content
 */
export function rowLink(href, content) {
  return html('a', { href, 'data-row': true }, content);
}

/**
 * The links above a heading.
 * @param {[href: string, label: string][]} links
 */
export function breadcrumbs(...links) {
  return html(
    'p.crumbs',
    links.map(([href, label]) => [textLink(href, label), ' / ']),
  );
}

/**
 * @param {string} heading
 * @param {Content[]} content
 */
export function section(heading, ...content) {
  return html('section', html('h2', heading), content);
}

/**
 * Names and values. Those without a value are omitted.
 * @param {[name: Content, value: Content][]} properties
 */
export function propertyList(properties) {
  const shown = properties.filter(([, value]) => value);
  if (!shown.length) {
    return mutedParagraph('None.');
  }
  return html(
    'dl.properties',
    shown.map(([name, value]) => [html('dt', name), html('dd', value)]),
  );
}

/**
 * Shows all of a text. What does not fit scrolls, also by keyboard.
 * @param {string} text
 */
export function outputBlock(text) {
  return html('pre.output', { tabindex: 0 }, text);
}

/**
 * The first items of a list, and a button that shows the others, if there are any.
 * @template T
 * @param {string} name Tells the lists of one view apart.
 * @param {T[]} items
 * @param {number} limit
 */
export function shortList(name, items, limit) {
  const key = `${location.pathname} ${name}`;
  const shown = items.slice(0, limit + (extensions.get(key) ?? 0));
  const click = () => {
    extensions.set(key, shown.length - limit + EXTENSION);
    renderImmediately();
  };
  const others = items.length - shown.length;
  return { shown, more: others > 0 && html('button.more', { type: 'button', click }, `and ${others} more`) };
}

/**
 * Returns the class that highlights a row just after it has changed.
 * @param {string | undefined} time
 */
export function highlightClass(time) {
  return time && secondsSince(time) < HIGHLIGHT_SECONDS && 'new';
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

/** Without a current connection and a leader, what is missing may never arrive. */
export function loadingPlaceholder() {
  if (outage()) {
    return mutedParagraph('Not available at the moment.');
  }
  return Array.from({ length: 3 }, () => html('div.bone'));
}

/** @param {string} plural What the list would show. */
export function noMatches(plural) {
  if (!FILTER_PARAMETERS.some(queryParameter)) {
    return html('p.empty', `No ${plural}${store.hiddenResources?.length ? ' are visible to this token' : ''}.`);
  }
  return html(
    'p.empty',
    `No ${plural} match the filter. `,
    textLink(withQuery(location.pathname, datacenterQuery), 'Show all'),
  );
}

/** A shell does not have this tab's token. */
export function commandNote() {
  return (
    agent.aclEnabled &&
    html(
      'p.reason.hint',
      'Commands need a token. In a secure cluster, first run ',
      html('code', '. secure/operator/env'),
      '. On other machines, add ',
      html('code', '-token-file=FILE'),
      '.',
    )
  );
}
