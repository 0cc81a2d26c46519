// URLs, navigation and render scheduling. The URL holds every view, filter and selection, so that it can be shared.

import { byId } from './dom.js';
import { datacenterQuery } from './store.js';

/** Dispatched on `window` whenever the UI must be rendered again. */
export const RENDER_EVENT = 'draw';

/** The path that the UI is served under (`ui_config.content_path`). */
export const BASE_PATH = new URL('.', import.meta.url).pathname;

let scheduledFrame = 0;

/** Renders before the next frame, once for any number of calls. */
export function scheduleRender() {
  scheduledFrame ||= requestAnimationFrame(() => {
    scheduledFrame = 0;
    renderImmediately();
  });
}

export function renderImmediately() {
  dispatchEvent(new Event(RENDER_EVENT));
}

/**
 * Appends to a URL's query string.
 * @param {string} url
 * @param {string | URLSearchParams} query Encoded; may be empty.
 */
export function withQuery(url, query) {
  return String(query) ? `${url}${url.includes('?') ? '&' : '?'}${query}` : url;
}

/**
 * Returns the URL of a view in the datacenter that is shown.
 * @param {string[]} segments
 */
export function pageUrl(...segments) {
  // A browser would resolve the segments `.` and `..`, so they get a semicolon, which is escaped in all names.
  const escaped = segments.map((segment) => encodeURIComponent(segment).replace(/^\.\.?$/, '$&;'));
  return withQuery(BASE_PATH + escaped.join('/'), datacenterQuery);
}

/** @param {{Service: string, Node: string, ID: string}} instance */
export function instanceUrl(instance) {
  return pageUrl('services', instance.Service, 'instances', instance.Node, instance.ID);
}

/** @param {string} key */
export function keyUrl(key) {
  return pageUrl('keys', ...key.split('/'));
}

/** Returns the path below `BASE_PATH`, still percent-encoded. */
export function currentPath() {
  return location.pathname.slice(BASE_PATH.length);
}

/**
 * Returns `undefined` if a percent sign begins no valid escape.
 * @param {string} path
 */
export function decodePath(path) {
  try {
    return decodeURIComponent(path.replace(/(?<=(^|\/)\.\.?);(?=\/|$)/g, ''));
  } catch {
    return undefined;
  }
}

export function currentQuery() {
  return new URLSearchParams(location.search);
}

/**
 * Returns a query parameter, or the empty string.
 * @param {string} name
 */
export function queryParameter(name) {
  return currentQuery().get(name) ?? '';
}

/**
 * Returns the current URL with one query parameter set, or removed if `value` is empty.
 * A list whose filter or order changes starts at its first page.
 * @param {string} name
 * @param {string} value
 */
export function urlWithParameter(name, value) {
  const query = currentQuery();
  query.delete('page');
  if (value) {
    query.set(name, value);
  } else {
    query.delete(name);
  }
  return location.pathname + (query.size ? `?${query}` : '');
}

/** @param {string} url */
export function navigate(url, { replace = false } = {}) {
  const previousPath = location.pathname;
  if (replace) {
    history.replaceState(null, '', url);
  } else {
    history.pushState(null, '', url);
  }
  renderImmediately();
  if (previousPath !== location.pathname) {
    byId('main').focus();
    scrollTo(0, 0);
  }
}
