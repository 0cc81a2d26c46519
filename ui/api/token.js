// This tab's ACL token. It is stored until the tab closes, and never appears in a URL.

const STORAGE_KEY = 'lictorToken';
const OFFER_MS = 30_000;

/** Dispatched on `window` after a sign-in. Each module then discards what it has read with the previous token. */
export const TOKEN_EVENT = 'token';

export let aclToken = sessionStorage.getItem(STORAGE_KEY);

// The back/forward cache would restore a page with the token that it had before a sign-out.
addEventListener('pageshow', (event) => {
  if (event.persisted) {
    location.reload();
  }
});

/**
 * Changes the token without a page load, which would discard the drafts.
 * @param {string} secret
 */
export function signIn(secret) {
  aclToken = secret;
  sessionStorage.setItem(STORAGE_KEY, secret);
  dispatchEvent(new Event(TOKEN_EVENT));
}

/**
 * Loads `url` without a token. The page load leaves nothing in memory.
 * @param {string} url
 */
export function signOut(url) {
  sessionStorage.setItem(STORAGE_KEY, '');
  location.assign(url);
}

/**
 * Browsers do not copy session storage to a link that is opened in a new tab. So a new tab requests a token for its
 * URL, and only the tab in which that link has just been used responds.
 */
export function shareTokenWithOpenedTabs() {
  // Under another path, a proxy may serve other applications from this origin, and they could listen.
  if (!location.pathname.startsWith('/ui/')) {
    return;
  }
  const channel = new BroadcastChannel(STORAGE_KEY);
  /** @type {Map<string, number>} Deadlines by URL. */
  const offers = new Map();
  /** @param {MouseEvent} event */
  const offer = (event) => {
    const link = event.target instanceof Element && event.target.closest('a');
    const mayOpenTab = event.type !== 'click' || event.ctrlKey || event.metaKey || event.shiftKey;
    if (link && mayOpenTab) {
      offers.set(link.href, Date.now() + OFFER_MS);
    }
  };
  addEventListener('click', offer);
  addEventListener('auxclick', offer);
  addEventListener('contextmenu', offer);

  channel.onmessage = ({ data: { url, secret } }) => {
    if (secret && aclToken === null && url === location.href) {
      sessionStorage.setItem(STORAGE_KEY, secret);
      location.reload();
    } else if (!secret && aclToken && Date.now() < (offers.get(url) ?? 0)) {
      offers.delete(url);
      channel.postMessage({ url, secret: aclToken });
    }
  };
  if (aclToken === null) {
    channel.postMessage({ url: location.href });
  }
}
