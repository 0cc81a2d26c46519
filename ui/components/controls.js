// Fields, filters, buttons, and the toast that reports the outcome of an action.

import { invalidateQueries } from '../api/queries.js';
import { TOKEN_EVENT } from '../api/token.js';
import { isEqual } from '../diff.js';
import { html, inputValue, patch } from '../dom.js';
import { compareNames, excerpt } from '../format.js';
import { RENDER_EVENT, navigate, queryParameter, renderImmediately, urlWithParameter } from '../router.js';

/** @import { ApiResponse } from '../api/client.js' */
/** @import { Permission } from '../api/permissions.js' */
/** @import { Attributes, Content } from '../dom.js' */

/** @typedef {{confirmation: string, dismissal?: string, effects?: Content[], action: () => unknown}} Confirmation */
/** @typedef {Confirmation | {error: string}} Plan */

const TOAST_MS = 4000;
const UNDO_MS = 12_000;
const CONFIRMATION_MS = 8000;
/** For a confirmation that lists its effects. */
const READING_MS = 30_000;

let toastTimer = 0;
/** The path of the view whose write the toast offers to undo. */
let undoPath = '';
/** @type {Confirmation & {buttonId: string, deadline: number} | undefined} */
let pending;

// These belong to the previous token.
addEventListener(TOKEN_EVENT, () => {
  pending = undefined;
  hideToast();
});

// In another view, Undo would seem to be about what that shows.
addEventListener(RENDER_EVENT, () => {
  if (undoPath && undoPath !== location.pathname) {
    hideToast();
  }
});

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
 * Shows the value of a query parameter that filters a list, as a link that removes it.
 * @param {string} parameter
 * @param {string} label
 */
export function filterChip(parameter, label) {
  const value = queryParameter(parameter);
  return value && html('a.tag', { href: urlWithParameter(parameter, '') }, `${label} ${value} ×`);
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
 * Selects the items that have the value of a query parameter. Has links only if there is a choice.
 * @template T
 * @param {string} parameter
 * @param {T[]} items
 * @param {(item: T) => string[]} valuesOf
 */
export function valueFilter(parameter, items, valuesOf) {
  const selected = queryParameter(parameter);
  const values = items.flatMap((item) => [...new Set(valuesOf(item))]).filter(Boolean);
  const options = [...Map.groupBy(values, (value) => value)]
    .sort(([left], [right]) => compareNames(left, right))
    .map(([value, members]) => ({ value, label: `${value} (${members.length})` }));
  const isUseful = options.length > 1 || selected !== '';
  return {
    links: isUseful && filterLinks(parameter, [{ value: '', label: `Any ${parameter}` }, ...options], selected),
    accepts: (/** @type {T} */ item) => !selected || valuesOf(item).includes(selected),
  };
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
  patch('said', message, undo && button('Undo', click));
  undoPath = undo ? location.pathname : '';
  clearTimeout(toastTimer);
  toastTimer = setTimeout(hideToast, undo ? UNDO_MS : TOAST_MS);
}

/**
 * An error stays until it is closed or replaced.
 * @param {string} message
 */
export function showError(message) {
  undoPath = '';
  clearTimeout(toastTimer);
  patch('said', message, button('Close', hideToast));
}

export function hideToast() {
  undoPath = '';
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
  return button(shown, () => copyToClipboard(text), { class: 'copy', title: `Copy ${text}`, label: `Copy ${shown}` });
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
 * @param {string} label
 * @param {() => unknown} click
 * @param {Attributes} [attributes]
 */
export function button(label, click, attributes) {
  return html('button', { type: 'button', click, ...attributes }, label);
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
 * A row of controls, with the reason why those that write are disabled, if they are.
 * @param {Permission} permission
 * @param {Content[]} controls
 */
export function actionBar({ reason }, ...controls) {
  return html('div.bar', controls, reason && html('span.reason', reason));
}

/**
 * A button for a destructive write. The first click reads what it would affect, and shows that. The second runs it.
 * @param {Permission} permission
 * @param {{label: string, plan: () => Plan | Promise<Plan>, subject?: string}} options `subject` tells equal buttons
 *   of one view apart.
 */
export function planButton(permission, { label, plan, subject = '' }) {
  const buttonId = location.href + label + subject;
  const shown = pending?.buttonId === buttonId && Date.now() < pending.deadline ? pending : undefined;
  /** @param {MouseEvent} event */
  const click = async (event) => {
    // A double click is not a confirmation.
    if (event.detail > 1) {
      return;
    }
    pending = undefined;
    // It may affect more by now than it has shown.
    const current = await plan();
    if (shown && ('error' in current || isEqual(current.effects, shown.effects))) {
      shown.action();
    } else {
      propose(buttonId, current);
    }
    renderImmediately();
  };
  const dismiss = () => {
    pending = undefined;
    renderImmediately();
  };
  const effects = shown?.effects?.filter(Boolean).map((effect) => html('p', effect)) ?? [];
  return [
    effects.length > 0 && html('div.note.effects', { role: 'alert', tabindex: 0 }, effects),
    writeButton(permission, shown?.confirmation ?? label, { class: shown && 'danger', click }),
    shown && button(shown.dismissal ?? 'Cancel', dismiss),
  ];
}

/**
 * @param {string} buttonId
 * @param {Plan} plan
 */
function propose(buttonId, plan) {
  if ('error' in plan) {
    showError(plan.error);
  } else {
    pending = { ...plan, buttonId, deadline: Date.now() + (plan.effects ? READING_MS : CONFIRMATION_MS) };
  }
}

/**
 * As `planButton`, for a write whose effect is known without a read.
 * @param {Permission} permission
 * @param {Confirmation & {label: string, subject?: string}} options
 */
export function confirmButton(permission, { label, subject, ...confirmation }) {
  return planButton(permission, { label, subject, plan: () => confirmation });
}
