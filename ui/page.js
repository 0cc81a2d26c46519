// The entry point of the web UI: routes, global input handling and startup.
//
// Data flows one way. `api/watch.js` writes the agent's events to `store.js` and schedules a render. A render calls the
// view for the current URL, which builds elements from the store and from `api/queries.js`. `dom.js` then applies the
// differences to the document. Browsers load these files as they are: there is no build step.

import { findHiddenResources } from './api/client.js';
import { startWatching } from './api/watch.js';
import { loadingSkeleton, notFound } from './components/elements.js';
import { NAVIGATION, initializeFooter, renderFrame } from './components/frame.js';
import { byId, html, patch, rowLinks } from './dom.js';
import { BASE_PATH, RENDER_EVENT, currentPath, navigate, scheduleRender } from './router.js';
import { agent, store } from './store.js';
import { accessView, aclObjectView } from './views/access.js';
import { changesView } from './views/changes.js';
import { clusterView } from './views/cluster.js';
import { findDialog, openFindDialog } from './views/find.js';
import { keysView } from './views/keys.js';
import { nodeView } from './views/node.js';
import { nodesView } from './views/nodes.js';
import { nowView } from './views/now.js';
import { serviceView } from './views/service.js';
import { servicesView } from './views/services.js';

/** @import { Content } from './dom.js' */

/** A fast load shows no placeholder at all. */
const SKELETON_DELAY_MS = 300;
/** Elapsed times and staleness change even when no event arrives. */
const RENDER_INTERVAL_MS = 1000;

/** @returns {Content} */
function currentView() {
  const [view = '', name, id] = currentPath().split('/').filter(Boolean).map(decodeURIComponent);
  // The token form must work without a stream.
  if (view === 'access') {
    return id ? aclObjectView(name, id) : accessView();
  }
  if (store.connection === 'connecting') {
    return performance.now() > SKELETON_DELAY_MS ? [html('h1', 'Asking the agent'), loadingSkeleton()] : [];
  }
  if (store.connection === 'forbidden') {
    return html('h1', 'This token is refused');
  }
  switch (view) {
    case '':
      return nowView();
    case 'services':
      return name ? serviceView(name) : servicesView();
    case 'nodes':
      return name ? nodeView(name) : nodesView();
    case 'keys':
      return keysView();
    case 'changes':
      return changesView();
    case 'cluster':
      return clusterView();
    default:
      return notFound('page', view);
  }
}

function render() {
  renderFrame();
  patch('main', currentView());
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

addEventListener(RENDER_EVENT, render);
addEventListener('popstate', render);
addEventListener('click', handleClick);
addEventListener('keydown', handleShortcut);
byId('open-find').onclick = openFindDialog;
byId('skip').onclick = () => byId('main').focus();
setInterval(scheduleRender, RENDER_INTERVAL_MS);
setTimeout(scheduleRender, SKELETON_DELAY_MS);

initializeFooter();
startWatching();
render();
if (agent.aclEnabled) {
  store.hiddenResources = await findHiddenResources();
}
