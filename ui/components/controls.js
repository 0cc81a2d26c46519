// Fields, filters, buttons, and the toast that reports the outcome of an action.

import { invalidateQueries } from '../api/queries.js';
import { html, inputValue, patch } from '../dom.js';
import { excerpt } from '../format.js';
import { navigate, queryParameter, scheduleRender, urlWithParameter } from '../router.js';

/** @import { ApiResponse } from '../api/client.js' */
/** @import { Permission } from '../api/permissions.js' */
/** @import { Attributes, Content } from '../dom.js' */

const TOAST_MS = 4000;
const UNDO_MS = 12_000;
const CONFIRMATION_MS = 8000;

let toastTimer = 0;
/** @type {{buttonId: string, deadline: number} | null} */
let pendingConfirmation = null;

/**
 * @param {string} label
 * @param {Attributes} attributes
 */
export function inputField(label, attributes) {
  return /** @type {HTMLInputElement} */ (
    html('input', { placeholder: label, label, autocomplete: 'off', spellcheck: 'false', ...attributes })
  );
}

/**
 * A field that is bound to the query parameter `q`.
 * @param {string} label
 */
export function searchField(label) {
  return inputField(label, {
    id: 'q',
    type: 'search',
    value: queryParameter('q'),
    input: (event) => navigate(urlWithParameter('q', inputValue(event)), { replace: true }),
  });
}

/**
 * Returns the items that contain the text of the search field in one of their terms.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => (string | undefined)[]} termsOf
 */
export function searchIn(items, termsOf) {
  const search = searchText();
  return items.filter((item) => !search || termsOf(item).some((term) => term?.toLowerCase().includes(search)));
}

/** Returns the text of the search field in lower case. */
export function searchText() {
  return queryParameter('q').toLowerCase();
}

/**
 * Links that set a query parameter.
 * @param {string} parameter
 * @param {{value: string, label: string}[]} options
 * @param {string} selected
 */
export function filterLinks(parameter, options, selected) {
  const links = options.map(({ value, label }) =>
    html('a', { href: urlWithParameter(parameter, value), current: value === selected }, label),
  );
  return html('span.filters', links);
}

/**
 * @param {string} message
 * @param {() => unknown} [undo]
 */
export function showToast(message, undo) {
  const click = () => {
    hideToast();
    undo?.();
  };
  patch('said', message, undo && html('button', { click }, 'Undo'));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(hideToast, undo ? UNDO_MS : TOAST_MS);
}

/**
 * An error stays until it is closed or replaced.
 * @param {string} message
 */
function showError(message) {
  clearTimeout(toastTimer);
  patch('said', message, html('button', { click: hideToast }, 'Close'));
}

function hideToast() {
  patch('said');
}

/**
 * Shows the outcome of a write, and refreshes the data.
 * @param {ApiResponse<unknown>} response
 * @param {string} successMessage
 * @param {() => unknown} [undo]
 */
export function reportWrite(response, successMessage, undo) {
  invalidateQueries();
  if (response.ok) {
    showToast(successMessage, undo);
  } else {
    showError(response.text);
  }
}

/**
 * @param {string} text
 * @param {string} description
 */
export async function copyToClipboard(text, description = excerpt(text)) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Over plain HTTP, only localhost has the Clipboard API.
    const textarea = /** @type {HTMLTextAreaElement} */ (html('textarea', text));
    document.body.append(textarea);
    textarea.select();
    document.execCommand('copy');
    textarea.remove();
  }
  showToast(`Copied ${description}`);
}

/** @param {string} text */
export function copyButton(text, shown = text) {
  const label = `Copy ${text}`;
  return html('button.copy', { title: label, label, click: () => copyToClipboard(text) }, shown);
}

/**
 * A labelled form control.
 * @param {string} label
 * @param {Content} control
 */
export function formField(label, control) {
  return html('label.field', html('span', label), control);
}

/**
 * @param {Permission} permission
 * @param {string} label
 * @param {Attributes} attributes
 */
export function writeButton({ allowed, reason }, label, attributes) {
  return html('button', { type: 'button', title: reason || null, ...attributes, disabled: !allowed }, label);
}

/**
 * Says why the write controls beside it are disabled, if they are.
 * @param {Permission} permission
 */
export function disabledReason({ reason }) {
  return reason && html('span.reason', reason);
}

/**
 * A button for a destructive write: the first click shows `confirmation`, the second runs `action`.
 * @param {Permission} permission
 * @param {{label: string, confirmation: string, action: () => unknown, subject?: string}} options `subject` tells equal
 *   buttons of one view apart.
 */
export function confirmButton(permission, { label, confirmation, action, subject = '' }) {
  const buttonId = location.href + label + subject;
  const confirming = pendingConfirmation?.buttonId === buttonId && Date.now() < pendingConfirmation.deadline;
  /** @param {MouseEvent} event */
  const click = (event) => {
    // A double click is not a confirmation.
    if (event.detail > 1) {
      return;
    }
    pendingConfirmation = confirming ? null : { buttonId, deadline: Date.now() + CONFIRMATION_MS };
    if (confirming) {
      action();
    }
    scheduleRender();
  };
  return writeButton(permission, confirming ? confirmation : label, { class: confirming && 'danger', click });
}
