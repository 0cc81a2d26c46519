// Fields, filters, buttons, and the toast that reports the outcome of an action.

import { invalidateQueries } from '../api/queries.js';
import { html, inputValue, patch } from '../dom.js';
import { lastLine } from '../format.js';
import { navigate, queryParameter, scheduleRender, urlWithParameter } from '../router.js';
import { isLive } from '../store.js';

/** @import { ApiResponse } from '../api/client.js' */
/** @import { Attributes } from '../dom.js' */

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
  return options.map(({ value, label }) =>
    html('a', { href: urlWithParameter(parameter, value), current: value === selected }, label),
  );
}

/**
 * @param {string} message
 * @param {() => unknown} [undo]
 */
export function showToast(message, undo) {
  const hide = () => patch('said');
  const click = () => {
    hide();
    undo?.();
  };
  patch('said', message, undo && html('button', { click }, 'Undo'));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(hide, undo ? UNDO_MS : TOAST_MS);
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
    showToast(response.text);
  }
}

/** @param {string} text */
export async function copyToClipboard(text) {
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
  showToast(`Copied ${lastLine(text)}`);
}

/** @param {string} text */
export function copyButton(text) {
  return html('button.copy', { title: 'Copy', label: `Copy ${text}`, click: () => copyToClipboard(text) }, text);
}

/**
 * A button for a destructive write: the first click shows `confirmationLabel`, the second runs `action`.
 * @param {string} label
 * @param {string} confirmationLabel
 * @param {() => unknown} action
 */
export function confirmButton(label, confirmationLabel, action) {
  const buttonId = location.href + label;
  const confirming = pendingConfirmation?.buttonId === buttonId && Date.now() < pendingConfirmation.deadline;
  const click = () => {
    pendingConfirmation = confirming ? null : { buttonId, deadline: Date.now() + CONFIRMATION_MS };
    if (confirming) {
      action();
    }
    scheduleRender();
  };
  return html('button', { disabled: !isLive(), click }, confirming ? confirmationLabel : label);
}
