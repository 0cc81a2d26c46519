// What surrounds every view: header, banner and footer.

import { aclToken } from '../api/token.js';
import { byId, html, patch, svg } from '../dom.js';
import { formatClockTime, formatDuration, pluralize, serverTrouble } from '../format.js';
import { currentPath, decodePath, pageUrl } from '../router.js';
import {
  actualTroubles,
  agent,
  confirmedAt,
  currentRefusal,
  dataAgeSeconds,
  failingWatches,
  hasCondition,
  isCurrent,
  outage,
  shortNodeName,
  store,
} from '../store.js';
import { datacenterSelector } from './datacenters.js';
import { textLink } from './elements.js';
import { needsSignIn, personName, signInUrl } from './sign-in.js';
import { serverStatus } from './status.js';
import { severityOf } from './trouble.js';

/** @import { Status } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const THEME_STORAGE_KEY = 'lictorLight';
const THEMES = { 'light dark': 'System theme', light: 'Light', dark: 'Dark' };
const SERVER_BAR_HEIGHTS = { leads: 16, follows: 16, trails: 8, silent: 3 };

const OUTAGE_LABELS = {
  datacenter: 'Unreachable',
  disconnected: 'No agent',
  forbidden: 'Servers',
  servers: 'No server',
  leaderless: 'No leader',
  stale: 'No updates',
};
/** A healthy cluster confirms its data every second, and dates have whole seconds. */
const CURRENT_SECONDS = 5;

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
  patch('source', dataSource());
  const person = personName();
  patch('who', person && html('a', { href: pageUrl('access'), label: `Signed in as ${person}` }, person));

  const { severity, content } = banner();
  byId('banner').className = severity;
  patch('banner', content);

  document.body.className = isCurrent() ? '' : 'old';
  document.title = `${troubleCount ? `(${troubleCount}) ` : ''}${(decodePath(path) ?? path) || 'overview'} – lictor`;
}

function serverBars() {
  const { Servers: servers = [] } = store.cluster;
  const bars = servers.map((server, index) => {
    const height = SERVER_BAR_HEIGHTS[server.State];
    return svg(`rect.${serverStatus(server)}`, { x: index * 9, y: 16 - height, width: 6, height, rx: 1 });
  });
  return svg('svg', { width: servers.length * 9, height: 16, 'aria-hidden': true }, bars);
}

function serverSummary() {
  const { Servers: servers = [], Leader: leader } = store.cluster;
  const cause = outage();
  if (cause) {
    return OUTAGE_LABELS[cause];
  }
  return servers.map(serverTrouble).find(Boolean) ?? (leader ? `Leader: ${shortNodeName(leader)}` : 'Servers');
}

/** Where the statuses come from, and how old they are. */
function dataSource() {
  const age = dataAgeSeconds();
  const when = isCurrent() && age < CURRENT_SECONDS ? 'just now' : `${formatDuration(age)} ago`;
  return store.cluster.LastContact && `Read through ${shortNodeName(agent.node)}; confirmed by a leader ${when}.`;
}

/**
 * Explains why the data may be outdated or incomplete.
 * @returns {{severity: Status | '', content: Content}}
 */
function banner() {
  const { LeaderlessSince: leaderlessSince = '', Missing: missing = 0 } = store.cluster;
  const age = store.instances.size > 0 ? `The data is from ${formatClockTime(confirmedAt())}. ` : '';
  const effect = `${age}Statuses are unknown, and writes are disabled. `;
  switch (outage()) {
    case 'datacenter':
      // The view says it.
      return { severity: '', content: [] };
    case 'disconnected':
      return {
        severity: 'critical',
        content: `The agent is not responding. ${effect}Retrying at ${formatClockTime(store.nextRetry)}.`,
      };
    case 'servers':
      return { severity: 'critical', content: `No server responds. ${effect}` };
    case 'leaderless':
      return {
        severity: 'critical',
        content: [
          `No leader since ${formatClockTime(leaderlessSince)}. ${effect}`,
          missing > 0 && textLink(pageUrl('cluster'), `${pluralize(missing, 'more server')} needed for a quorum`),
        ],
      };
    case 'stale':
      return { severity: 'warning', content: [`No updates arrive. ${effect}`, store.streamComment] };
  }
  if (hasCondition('outdated')) {
    return { severity: 'warning', content: `The server has lost contact with the leader. ${age}Statuses are unknown.` };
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
  byId('footer').append(select, ...hints, html('p', { id: 'source' }));
}
