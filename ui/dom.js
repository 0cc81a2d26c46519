// Builds elements and patches the document. No text is ever parsed as HTML, so user data cannot become markup.

/**
 * Arrays are flattened. `false`, `null` and `undefined` become empty text nodes, so that a conditional child does not
 * shift its siblings between renders.
 * @typedef {Node | string | number | false | null | undefined | ContentList} Content
 */
/** @typedef {Content[]} ContentList */
/** @typedef {{handle(event: Event): unknown}['handle']} Handler May declare a subtype of `Event`. */
/**
 * A function handles the event of that name. `label` sets `aria-label`, and `current` sets `aria-current`.
 * @typedef {Record<string, string | number | boolean | null | undefined | Handler>} Attributes
 */

/** @type {WeakMap<Element, Record<string, Handler>>} */
const handlersByElement = new WeakMap();
/** @type {WeakMap<Element, Set<Element>>} The rows that have come or changed while the order of a list is kept. */
const newsByList = new WeakMap();

/**
 * Builds an HTML element.
 * @param {string} selector A tag name and classes, such as `p.note.error`.
 * @param {[(Attributes | Content)?, ...Content[]]} content
 */
export function html(selector, ...content) {
  const [tag, ...classes] = selector.split('.');
  return populate(document.createElement(tag), classes, content);
}

/**
 * Builds an SVG element.
 * @param {string} selector A tag name and classes.
 * @param {[(Attributes | Content)?, ...Content[]]} content
 */
export function svg(selector, ...content) {
  const [tag, ...classes] = selector.split('.');
  return populate(document.createElementNS('http://www.w3.org/2000/svg', tag), classes, content);
}

/**
 * @template {Element} T
 * @param {T} element
 * @param {string[]} classes
 * @param {(Attributes | Content)[]} content
 */
function populate(element, classes, content) {
  if (classes.length) {
    element.setAttribute('class', classes.join(' '));
  }
  for (const item of content) {
    if (item?.constructor === Object) {
      setAttributes(element, /** @type {Attributes} */ (item));
    } else {
      append(element, /** @type {Content} */ (item));
    }
  }
  return element;
}

/**
 * @param {Element} element
 * @param {Attributes} attributes
 */
function setAttributes(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === false || value == null) {
      continue;
    }
    if (typeof value === 'function') {
      handlersByElement.set(element, { ...handlersByElement.get(element), [`on${name}`]: value });
    } else if (name === 'current') {
      element.setAttribute('aria-current', 'page');
    } else {
      element.setAttribute(name === 'label' ? 'aria-label' : name, value === true ? '' : String(value));
    }
  }
  Object.assign(element, handlersByElement.get(element));
}

/**
 * @param {Element} parent
 * @param {Content} content
 */
function append(parent, content) {
  if (Array.isArray(content)) {
    content.forEach((child) => append(parent, child));
  } else {
    parent.append(typeof content === 'number' ? String(content) : content || '');
  }
}

/**
 * Returns an element that must exist.
 * @param {string} id
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) {
    throw new Error(`The document has no element #${id}`);
  }
  return element;
}

/**
 * Returns the value of the form control that fired an event.
 * @param {Event} event
 */
export function inputValue(event) {
  return /** @type {HTMLInputElement} */ (event.target).value;
}

/**
 * Sets an element's content. Only differences are applied, which preserves focus, scroll position and typed text.
 * @param {string} id
 * @param {Content[]} content
 */
export function patch(id, ...content) {
  patchChildren(byId(id), html('div', content));
}

/**
 * @param {Element} current
 * @param {Element} next
 */
function patchChildren(current, next) {
  const currentChildren = [...current.childNodes];
  const nextChildren = [...next.childNodes];
  nextChildren.forEach((child, index) => {
    if (currentChildren[index]) {
      patchNode(currentChildren[index], child);
    } else {
      current.append(child);
    }
  });
  currentChildren.slice(nextChildren.length).forEach((child) => child.remove());
}

/**
 * @param {ChildNode} current
 * @param {ChildNode} next
 */
function patchNode(current, next) {
  if (current.nodeName !== next.nodeName) {
    current.replaceWith(next);
  } else if (current instanceof Element && next instanceof Element) {
    patchElement(current, next);
  } else if (current.nodeValue !== next.nodeValue) {
    current.nodeValue = next.nodeValue;
  }
}

/**
 * @param {Element} current
 * @param {Element} next
 */
function patchElement(current, next) {
  if (current.id !== next.id) {
    current.replaceWith(next);
    return;
  }
  if (mustKeepRowOrder(current, next)) {
    patchRowsInPlace(current, next);
    return;
  }
  for (const name of current.getAttributeNames()) {
    if (!next.hasAttribute(name)) {
      current.removeAttribute(name);
    }
  }
  for (const { name, value } of next.attributes) {
    if (current.getAttribute(name) !== value) {
      current.setAttribute(name, value);
    }
  }
  const value = boundValue(next);
  replaceHandlers(current, next);
  patchChildren(current, next);
  if (value !== undefined && 'value' in current && current.value !== value) {
    current.value = value;
  }
}

/**
 * What a control must show, since it mirrors a draft or the URL. An input without a value keeps what was typed.
 * @param {Element} element
 */
function boundValue(element) {
  return element.matches('textarea, select, input[value]')
    ? /** @type {HTMLInputElement} */ (element).value
    : undefined;
}

/**
 * An element may be reused for another control, so none of its previous handlers may remain.
 * @param {Element} current
 * @param {Element} next
 */
function replaceHandlers(current, next) {
  const removed = Object.keys(handlersByElement.get(current) ?? {}).map((name) => [name, null]);
  const handlers = handlersByElement.get(next) ?? {};
  Object.assign(current, Object.fromEntries(removed), handlers);
  handlersByElement.set(current, handlers);
}

/**
 * Attributes for a list whose rows must not move while it is hovered or focused, unless the URL changes.
 * @param {boolean} hasPages Such a list does move when a row leaves its page, since that row need not be gone.
 */
export function stableOrder(hasPages) {
  return { 'data-still': location.href, 'data-paged': hasPages };
}

/**
 * Returns the links that identify rows.
 * @param {ParentNode} parent
 */
export function rowLinks(parent) {
  return /** @type {HTMLAnchorElement[]} */ ([...parent.querySelectorAll('[data-row]')]);
}

/**
 * @param {Element} current
 * @param {Element} next
 */
function mustKeepRowOrder(current, next) {
  if (current.getAttribute('data-still') !== location.href || !next.hasAttribute('data-still')) {
    return false;
  }
  const [currentOrder, nextOrder] = [current, next].map((list) => rowLinks(list).map((link) => link.href));
  const staysOnPage = !next.hasAttribute('data-paged') || currentOrder.every((href) => nextOrder.includes(href));
  return (
    currentOrder.join() !== nextOrder.join() &&
    staysOnPage &&
    !matchMedia('(pointer: coarse)').matches &&
    current.matches(':hover, :has(:focus-visible)')
  );
}

/**
 * Shows every change without moving a row: removed rows are struck out, and new ones are appended. Those that are
 * new or have another status are named above the list, since they may be out of sight.
 * @param {Element} current
 * @param {Element} next
 */
function patchRowsInPlace(current, next) {
  const [head, nextHead] = [current, next].map((list) => list.querySelector('thead'));
  if (head && nextHead) {
    patchElement(head, nextHead);
  }

  const news = (current.hasAttribute('data-news') && newsByList.get(current)) || new Set();
  newsByList.set(current, news);

  const [body, nextBody] = [current, next].map((list) => list.querySelector('tbody') ?? list);
  const unmatched = Map.groupBy(nextBody.children, rowKey);
  /** @type {Element[]} */
  const changed = [];
  for (const row of [...body.children]) {
    const match = unmatched.get(rowKey(row))?.shift();
    if (!match) {
      row.classList.add('gone');
      continue;
    }
    if (describeRow(row) !== describeRow(match)) {
      changed.push(row);
    }
    patchNode(row, match);
  }

  const added = [...unmatched.values()].flat();
  body.append(...added);
  [...changed, ...added].forEach((row) => news.add(row));
  const names = [...body.children].filter((row) => news.has(row) && !row.matches('.gone')).map(describeRow);
  if (names.length) {
    current.setAttribute('data-news', names.join(', '));
  } else {
    current.removeAttribute('data-news');
  }
}

/** @param {Element} row */
function describeRow(row) {
  const status = row.querySelector('.health')?.textContent ?? row.querySelector('.mark')?.getAttribute('aria-label');
  return `${linkOf(row)?.textContent}${status ? ` (${status})` : ''}`;
}

/** @param {Element} row */
function linkOf(row) {
  return row.matches('[data-row]') ? row : rowLinks(row).at(0);
}

/** @param {Element} row */
function rowKey(row) {
  return linkOf(row)?.getAttribute('href') ?? row.textContent;
}
