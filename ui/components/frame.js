// What surrounds every view: header, banner and footer.

import { aclToken } from '../api/token.js';
import { byId, html, patch, svg } from '../dom.js';
import { formatClockTime, pluralize, serverTrouble } from '../format.js';
import { currentPath, pageUrl } from '../router.js';
import {
  actualTroubles,
  agent,
  currentRefusal,
  failingWatches,
  isCutOff,
  isLive,
  isStale,
  shortNodeName,
  store,
} from '../store.js';
import { datacenterSelector } from './datacenters.js';
import { textLink } from './elements.js';
import { needsSignIn, signInUrl } from './sign-in.js';
import { SERVER_STATUSES } from './status.js';
import { severityOf } from './trouble.js';

/** @import { Status } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const THEME_STORAGE_KEY = 'lictorLight';
const THEMES = { 'light dark': 'System theme', light: 'Light', dark: 'Dark' };
const SERVER_BAR_HEIGHTS = { leads: 16, follows: 16, trails: 8, silent: 3 };

/** The navigation bar, in the order of the number keys. */
export const NAVIGATION = [
  'Overview',
  'Services',
  'Nodes',
  'Keys',
  'Changes',
  'Cluster',
  ...(agent.aclEnabled ? ['Access'] : []),
].map((label) => {
  const view = label.toLowerCase();
  return { view, label, href: view === 'overview' ? pageUrl() : pageUrl(view) };
});

const SHORTCUTS = [
  ['/', 'find'],
  [`1–${NAVIGATION.length}`, 'views'],
  ['j k', 'rows'],
  ['e', 'edit'],
  ['u', 'undo'],
];

export function renderFrame() {
  const path = currentPath();
  const currentView = path.split('/')[0].replace('sessions', 'keys').replace('intentions', 'services') || 'overview';
  const troubleCount = actualTroubles().length;
  const isCritical = store.troubles.some((trouble) => severityOf(trouble) === 'critical');
  const links = NAVIGATION.map(({ view, label, href }) =>
    html(
      'a',
      { href, current: view === currentView },
      label,
      view === 'overview' && troubleCount > 0 && html('b', { class: isCritical && 'urgent' }, troubleCount),
    ),
  );
  patch('nav', links);
  patch('dc', datacenterSelector());
  byId('home').setAttribute('href', pageUrl());
  byId('vital').setAttribute('href', pageUrl('cluster'));
  patch('vital', serverBars(), serverSummary());

  const { severity, content } = banner();
  byId('banner').className = severity;
  patch('banner', content);

  document.body.className = isLive() ? '' : 'old';
  document.title = `${troubleCount ? `(${troubleCount}) ` : ''}${decodeURIComponent(path) || 'overview'} – lictor`;
}

function serverBars() {
  const { Servers: servers = [], LeaderlessSince: leaderlessSince } = store.cluster;
  const isDown = leaderlessSince || store.datacenterError;
  const bars = servers.map((server, index) => {
    const height = SERVER_BAR_HEIGHTS[server.State];
    const status = isDown ? 'critical' : SERVER_STATUSES[server.State];
    return svg(`rect.${status}`, { x: index * 9, y: 16 - height, width: 6, height, rx: 1 });
  });
  return svg('svg', { width: servers.length * 9, height: 16, 'aria-hidden': true }, bars);
}

function serverSummary() {
  const { cluster } = store;
  if (store.datacenterError) {
    return 'Unreachable';
  }
  if (cluster.LeaderlessSince) {
    return 'No leader';
  }
  if (isCutOff()) {
    return 'No server';
  }
  return (
    cluster.Servers?.map(serverTrouble).find(Boolean) ??
    (cluster.Leader ? `Leader: ${shortNodeName(cluster.Leader)}` : 'Servers')
  );
}

/**
 * Explains why the data may be outdated or incomplete.
 * @returns {{severity: Status | '', content: Content}}
 */
function banner() {
  const { LeaderlessSince: leaderlessSince, Missing: missing = 0 } = store.cluster;
  // The view says it.
  if (store.datacenterError) {
    return { severity: '', content: [] };
  }
  if (store.connection === 'disconnected') {
    const [last, next] = [store.lastHeartbeat, store.nextRetry].map(formatClockTime);
    return {
      severity: 'critical',
      content: `The agent is not responding. The data is from ${last}. Retrying at ${next}.`,
    };
  }
  if (leaderlessSince) {
    const since = formatClockTime(leaderlessSince);
    return {
      severity: 'critical',
      content: [
        `No leader since ${since}. The data may be outdated, and writes are disabled. `,
        missing > 0 && textLink(pageUrl('cluster'), `${pluralize(missing, 'more server')} needed for a quorum`),
      ],
    };
  }
  if (isCutOff()) {
    return {
      severity: 'critical',
      content: 'No server responds. Data is missing or outdated, and writes are disabled.',
    };
  }
  if (store.connection !== 'forbidden' && isStale()) {
    return {
      severity: 'warning',
      content: [`No updates since ${formatClockTime(store.lastHeartbeat)}. `, store.streamComment],
    };
  }
  if (store.connection === 'connected' && failingWatches().length) {
    const failing = new Intl.ListFormat('en').format(failingWatches());
    return { severity: 'warning', content: `The agent could not read the ${failing}. They may be outdated.` };
  }
  if (currentRefusal()) {
    return { severity: 'warning', content: `The agent refused a request: ${currentRefusal()}` };
  }
  if (store.connection !== 'forbidden' && store.hiddenResources?.length && !needsSignIn()) {
    return {
      severity: 'warning',
      content: [
        `${aclToken ? 'ACLs hide some' : 'Without a token, ACLs may hide'} ${new Intl.ListFormat('en').format(store.hiddenResources)}. `,
        textLink(signInUrl(), aclToken ? 'Use another token' : 'Enter a token'),
      ],
    };
  }
  return { severity: '', content: [] };
}

/** Fills the footer, and applies the saved theme. Called once. */
export function initializeFooter() {
  const savedTheme = localStorage.getItem(THEME_STORAGE_KEY);
  const options = Object.entries(THEMES).map(([value, label]) =>
    html('option', { value, selected: value === savedTheme }, label),
  );
  const select = /** @type {HTMLSelectElement} */ (html('select', { label: 'Theme' }, options));
  document.documentElement.style.colorScheme = select.value;
  select.onchange = () => {
    localStorage.setItem(THEME_STORAGE_KEY, select.value);
    document.documentElement.style.colorScheme = select.value;
  };
  const hints = SHORTCUTS.map(([key, action]) => html('span', html('kbd', key), ' ', action));
  byId('footer').append(select, ...hints);
}
