// Signing in or entering a token, and explaining that something may be hidden rather than missing.

import { logOut, queryOwnToken } from '../api/acl.js';
import { signInMethods, signInWith } from '../api/sso.js';
import { aclToken, signIn, signOut } from '../api/token.js';
import { byId, html } from '../dom.js';
import { discardDrafts } from '../drafts.js';
import { capitalize } from '../format.js';
import { BASE_PATH, currentPath, currentQuery, navigate, pageUrl, scheduleRender, withQuery } from '../router.js';
import { isTokenInvalid, mayBeHidden, store } from '../store.js';
import { changesUrl } from './change-list.js';
import { button, inputField } from './controls.js';
import { mutedParagraph, textLink } from './elements.js';

/** Why the last single sign-on has failed. */
let failure = '';

/** The token form, from which the user returns to the current view. */
export function signInUrl() {
  if (currentPath().startsWith('access')) {
    return location.pathname + location.search;
  }
  return withQuery(pageUrl('access'), `next=${encodeURIComponent(currentPath() + location.search)}`);
}

/** Whether the current view would be empty for lack of a token. An instance is visible only with its node. */
export function needsSignIn() {
  const seesNoNode = store.connection === 'connected' && !store.nodes.size && mayBeHidden('nodes');
  return !aclToken && seesNoNode && ['', 'services', 'nodes'].includes(currentPath());
}

/** The form for a tab without a valid token. */
export function signInPanel() {
  const explanation = aclToken
    ? `It has expired, was deleted, or was mistyped. ${remedy()}.`
    : 'This cluster shows its services and nodes only to those who have a token.';
  return html(
    'div.panel.sign-in',
    html('h1', aclToken ? 'This token is not valid' : 'Sign in'),
    mutedParagraph(explanation),
    tokenForm(),
    html('p.reason', 'The token is stored until this tab closes.'),
  );
}

/** The form above an editor whose token has ended. */
export function signInNote() {
  return html(
    'div.note',
    { role: 'alert' },
    `This token is no longer valid. ${remedy()}, and then save your edit.`,
    tokenForm(),
  );
}

function remedy() {
  return signInMethods.length ? 'Sign in again or enter another one' : 'Enter another one';
}

/** The name of the person who is signed in, if there is one. */
export function personName() {
  return aclToken && signInMethods.length > 0 && !isTokenInvalid() ? queryOwnToken()?.Holder?.Name : undefined;
}

/** @param {string} secret */
function useToken(secret) {
  failure = '';
  signIn(secret);
  // With the origin in front, no value of `next` leads to another site.
  const next = currentQuery().get('next') ?? currentPath() + location.search;
  navigate(location.origin + BASE_PATH + next, { replace: true });
}

/** @param {string} method */
async function signInAsPerson(method) {
  failure = '';
  try {
    useToken((await signInWith(method)).SecretID ?? '');
  } catch (error) {
    failure = `The sign-in has failed. ${error instanceof Error ? error.message : ''}`;
    scheduleRender();
  }
}

/** Removes the token from this tab. A person's token is also deleted, since no other program has it. */
async function leave() {
  if (discardDrafts()) {
    if (personName()) {
      await logOut();
    }
    signOut(pageUrl('access'));
  }
}

export function tokenForm() {
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    const field = /** @type {HTMLInputElement} */ (byId('token'));
    const secret = field.value.trim();
    field.value = '';
    useToken(secret);
  };
  const buttons = signInMethods.map(({ Name: name, DisplayName: label }) =>
    html('button.main', { type: 'button', click: () => signInAsPerson(name) }, `Sign in with ${label || name}`),
  );
  return [
    buttons.length > 0 && html('div.bar', buttons),
    failure && html('p.note', { role: 'alert' }, failure),
    html(
      'form.bar',
      { submit },
      inputField('Secret ID of a token', { id: 'token', type: 'password', required: true }),
      html('button', { class: !buttons.length && 'main' }, 'Use token'),
      aclToken && button('Sign out', leave),
    ),
  ];
}

/**
 * @param {'service' | 'instance' | 'node'} kind
 * @param {string} name
 * @param {string} subject The service or node whose changes would tell what happened.
 */
export function notFound(kind, name, subject = name) {
  // An instance is visible only with its node.
  if (mayBeHidden('nodes') || (kind !== 'node' && mayBeHidden('services'))) {
    return [
      html('h1', `${capitalize(kind)} ${name} is not visible`),
      mutedParagraph(`It does not exist, or ${aclToken ? 'this token may not read it' : 'reading it needs a token'}.`),
      aclToken && kind !== 'node' && mutedParagraph('An instance needs both service:read and node:read.'),
      tokenForm(),
    ];
  }
  return [
    html('h1', `${capitalize(kind)} ${name} not found`),
    mutedParagraph('It may have been deregistered. ', textLink(changesUrl(subject), 'See its changes')),
  ];
}
