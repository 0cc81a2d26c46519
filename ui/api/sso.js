// Single sign-on. The provider's pages open in a second window, since a page load would discard this tab's drafts.

import { BASE_PATH, scheduleRender } from '../router.js';

/** @import { AclObject, SignInMethod } from './types.js' */

/** The page to which providers redirect, below `BASE_PATH`. */
export const CALLBACK_PATH = 'oidc/callback';

/** The two windows talk on this channel, because providers cut `window.opener`. */
const CHANNEL_NAME = 'lictorSignIn';
const TIMEOUT_MS = 60_000;
const RETRY_MS = 5000;

/** @type {SignInMethod[]} */
export let signInMethods = [];

/** @type {BroadcastChannel | undefined} The channel of the latest sign-in. */
let channel;

/** Sets `signInMethods`, and retries while the agent cannot tell. */
export async function loadSignInMethods() {
  const response = await fetch('/v1/internal/ui/oidc-auth-methods').catch(() => undefined);
  if (response?.ok) {
    signInMethods = await response.json();
    scheduleRender();
  } else if (!response || response.status >= 500) {
    setTimeout(loadSignInMethods, RETRY_MS);
  }
}

/**
 * Sends a request without this tab's token, which may have ended.
 * @param {string} url
 * @param {object} body
 */
async function post(url, body) {
  const options = { method: 'POST', body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) };
  const response = await fetch(url, options);
  if (!response.ok) {
    throw new Error(await response.text());
  }
  return response.json();
}

/**
 * Signs a person in, and returns the new token. It must be called on a click, or the browser blocks the window.
 * @param {string} method
 * @returns {Promise<AclObject>}
 */
export async function signInWith(method) {
  const popup = open('', '_blank', 'popup,width=600,height=760');
  if (!popup) {
    throw new Error('The browser has blocked the window of the sign-in. Allow pop-ups for this site.');
  }
  popup.opener = null;

  const client = { AuthMethod: method, ClientNonce: crypto.getRandomValues(new Uint32Array(4)).join('-') };
  const RedirectURI = location.origin + BASE_PATH + CALLBACK_PATH;
  const { AuthURL: url } = await post('/v1/acl/oidc/auth-url', { ...client, RedirectURI }).catch((error) => {
    popup.close();
    throw error;
  });
  const redirect = nextRedirect(new URL(url).searchParams.get('state'));
  popup.location = url;

  const { state, code = '', iss = '', error, error_description: description = '' } = await redirect;
  if (error) {
    throw new Error(`The provider refuses: ${error} ${description}`);
  }
  return post('/v1/acl/oidc/callback', { ...client, State: state, Code: code, Iss: iss });
}

/**
 * Waits for the parameters of the redirect that has this state. An earlier sign-in no longer completes.
 * @param {string | null} state
 * @returns {Promise<Record<string, string | undefined>>}
 */
function nextRedirect(state) {
  channel?.close();
  const own = new BroadcastChannel(CHANNEL_NAME);
  channel = own;
  return new Promise((resolve) => {
    own.onmessage = ({ data }) => {
      if (data.redirect?.state === state) {
        own.postMessage({ received: state });
        own.close();
        resolve(data.redirect);
      }
    };
  });
}

/** On the callback page: hands the provider's response to the tab that has begun the sign-in, and closes the window. */
export function handOverRedirect() {
  const redirect = Object.fromEntries(new URLSearchParams(location.search));
  history.replaceState(null, '', location.pathname);
  channel = new BroadcastChannel(CHANNEL_NAME);
  channel.onmessage = ({ data }) => {
    if (data.received && data.received === redirect.state) {
      close();
    }
  };
  channel.postMessage({ redirect });
}
