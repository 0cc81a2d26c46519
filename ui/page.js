// The entry point of the web UI: routes, global input handling and startup.
//
// Data flows one way. `api/watch.js` writes the agent's events to `store.js` and schedules a render. A render calls the
// view for the current URL, which builds elements from the store and from `api/queries.js`. `dom.js` then applies the
// differences to the document. Browsers load these files as they are: there is no build step.

import { ACL_KINDS } from './api/acl.js';
import { probeDatacenter } from './api/datacenters.js';
import { findHiddenResources } from './api/permissions.js';
import { CALLBACK_PATH, handOverRedirect, loadSignInMethods } from './api/sso.js';
import { shareTokenWithOpenedTabs } from './api/token.js';
import { startWatching } from './api/watch.js';
import { unreachableView } from './components/datacenters.js';
import { draftsNote } from './components/editor.js';
import { loadingPlaceholder, mutedParagraph } from './components/elements.js';
import { NAVIGATION, initializeFooter, renderFrame } from './components/frame.js';
import { needsSignIn, signInNote, signInPanel } from './components/sign-in.js';
import { troubleCards } from './components/trouble.js';
import { byId, html, patch, rowLinks } from './dom.js';
import { isEditing } from './drafts.js';
import {
  BASE_PATH,
  RENDER_EVENT,
  currentPath,
  decodePath,
  navigate,
  renderImmediately,
  scheduleRender,
} from './router.js';
import { actualTroubles, agent, isRemote, isTokenInvalid, outage, store } from './store.js';
import { accessView } from './views/access.js';
import { aclObjectView } from './views/acl-object.js';
import { changesView } from './views/changes.js';
import { clusterView } from './views/cluster.js';
import { findDialog, openFindDialog } from './views/find.js';
import { instanceView } from './views/instance.js';
import { intentionsView } from './views/intentions.js';
import { keysView } from './views/keys.js';
import { nodeView } from './views/node.js';
import { nodesView } from './views/nodes.js';
import { cutOffView, overviewView } from './views/overview.js';
import { serviceView } from './views/service.js';
import { servicesView } from './views/services.js';
import { sessionsView } from './views/sessions.js';

/** @import { Content } from './dom.js' */

/** A fast load shows no placeholder at all. */
const SKELETON_DELAY_MS = 300;
/** Elapsed times and staleness change even when no event arrives. */
const RENDER_INTERVAL_MS = 1000;

/** @returns {Content} */
function currentView() {
  const path = decodePath(currentPath());
  if (path === undefined) {
    return html('h1', 'Page not found');
  }
  const [view = '', name, ...rest] = currentPath()
    .split('/')
    .filter(Boolean)
    .map((segment) => decodePath(segment) ?? '');
  const cause = outage();
  if (cause === 'datacenter') {
    return unreachableView();
  }
  // The token form must work without a stream.
  if (view === 'access' && agent.aclEnabled) {
    const kind = ACL_KINDS.find((candidate) => candidate === name);
    return kind && rest.length ? aclObjectView(kind, rest[0]) : accessView(name);
  }
  if (cause === 'forbidden' && !isEditing()) {
    // The banner has the reason of a refusal.
    return store.streamRefusal ? html('h1', 'The agent refuses to send updates') : signInPanel();
  }
  // Before the first election, only the state of the servers arrives.
  if (cause === 'leaderless' && store.connection === 'connecting') {
    const explanation = mutedParagraph('The catalog appears when the servers have elected a leader.');
    return view === 'cluster' ? clusterView() : [html('h1', 'The cluster has no leader'), explanation];
  }
  if (cause === 'servers' && (['', 'cluster'].includes(view) || store.connection === 'connecting')) {
    return cutOffView();
  }
  if (store.connection === 'connecting') {
    return performance.now() > SKELETON_DELAY_MS ? [html('h1', 'Connecting to the agent'), loadingPlaceholder()] : [];
  }
  if (needsSignIn()) {
    // Some troubles are public, since they may be why no token works.
    return [signInPanel(), troubleCards(actualTroubles())];
  }
  switch (view) {
    case '':
      return overviewView();
    case 'services':
      if (rest[0] === 'instances' && rest.length > 2) {
        return instanceView(name, rest[1], rest.slice(2).join('/'));
      }
      return name ? serviceView(name) : servicesView();
    case 'intentions':
      return intentionsView(name);
    case 'nodes':
      return name ? nodeView(name) : nodesView();
    case 'keys':
      // Empty segments and a trailing slash are part of a key.
      return keysView(path.slice('keys/'.length));
    case 'sessions':
      return sessionsView();
    case 'changes':
      return changesView();
    case 'cluster':
      return clusterView();
    default:
      return html('h1', view === 'access' ? 'Access control is disabled' : 'Page not found');
  }
}

function render() {
  renderFrame();
  patch('main', draftsNote(), isTokenInvalid() && isEditing() && signInNote(), currentView());
}

/**
 * Follows links within the UI without a page load.
 * @param {MouseEvent} event
 */
function handleClick(event) {
  if (event.button || event.ctrlKey || event.metaKey || event.shiftKey || !(event.target instanceof Element)) {
    return;
  }
  const href = event.target.closest('a[href]')?.getAttribute('href');
  if (href?.startsWith(BASE_PATH)) {
    event.preventDefault();
    navigate(href);
  }
}

/** @param {KeyboardEvent} event */
function handleShortcut(event) {
  const isTyping = event.target instanceof Element && event.target.matches('input, textarea, select');
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || findDialog.open) {
    return;
  }
  const destination = NAVIGATION[Number(event.key) - 1];
  const editButton = document.getElementById('edit');
  if (destination) {
    navigate(destination.href);
  } else if (event.key === '/') {
    event.preventDefault();
    openFindDialog();
  } else if (event.key === 'j') {
    moveRowFocus(1);
  } else if (event.key === 'k') {
    moveRowFocus(-1);
  } else if (event.key === 'u') {
    byId('said').querySelector('button')?.click();
  } else if (event.key === 'e' && editButton) {
    event.preventDefault();
    editButton.click();
  }
}

/** @param {number} step */
function moveRowFocus(step) {
  const links = rowLinks(document);
  const focused = links.findIndex((link) => link === document.activeElement);
  links[Math.max(0, focused + step)]?.focus();
}

function start() {
  addEventListener(RENDER_EVENT, render);
  addEventListener('popstate', renderImmediately);
  addEventListener('click', handleClick);
  addEventListener('keydown', handleShortcut);
  byId('open-find').onclick = openFindDialog;
  byId('skip').onclick = () => byId('main').focus();
  setInterval(scheduleRender, RENDER_INTERVAL_MS);
  setTimeout(scheduleRender, SKELETON_DELAY_MS);

  initializeFooter();
  startWatching();
  render();
  if (isRemote) {
    probeDatacenter();
  }
  if (agent.aclEnabled) {
    shareTokenWithOpenedTabs();
    findHiddenResources();
    loadSignInMethods();
  }
}

if (currentPath() === CALLBACK_PATH) {
  handOverRedirect();
  const explanation = 'The sign-in continues in the tab in which you began it. You can close this window.';
  patch('main', html('h1', 'Sign in'), mutedParagraph(explanation));
} else {
  start();
}
