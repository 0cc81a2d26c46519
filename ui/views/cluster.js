// The servers: leader, failure tolerance, replication lag and leadership transfer.

import { request } from '../api/client.js';
import { queryChanges, queryMembers } from '../api/queries.js';
import { changeList } from '../components/change-list.js';
import { confirmButton, reportWrite } from '../components/controls.js';
import { elapsedTime, mutedParagraph, rowLink } from '../components/elements.js';
import { SERVER_STATUSES } from '../components/status.js';
import { html, svg } from '../dom.js';
import { pluralize, serverProblem } from '../format.js';
import { store } from '../store.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { Change, Member, Server } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const MEMBER_ALIVE = 1;
/** In log entries. Keeps a small lag from filling the whole chart. */
const MIN_LAG_SCALE = 100;

export function clusterView() {
  const { Leader: leader, Servers: servers = [], LeaderlessSince: leaderlessSince } = store.cluster;
  const members = queryMembers() ?? [];
  const changes = queryChanges({ kind: 'server', limit: 50 });
  if (!servers.length) {
    return [html('h1', 'Cluster'), mutedParagraph('This token may not see the servers.')];
  }
  const problems = servers.map(serverProblem).map((problem) => problem && `, ${problem}`);
  const successor = leader && servers.find((server) => server.State === 'follows' && server.Voter);
  return [
    html('h1', leaderlessSince ? 'No server leads' : `${leader || 'Another server'} leads`, problems),
    html('div.facts', statistics(servers, members, changes)),
    html('h2', 'How far behind the leader’s log'),
    lagChart(servers),
    successor && html('p.gap', transferButton(successor)),
    html('section.gap', html('h2', 'Leaders and servers'), changeList(changes)),
  ];
}

/**
 * @param {Server[]} servers
 * @param {Member[]} members
 * @param {Cached<Change[]>} changes
 */
function statistics(servers, members, changes) {
  const { cluster } = store;
  const healthy = servers.filter((server) => server.State === 'leads' || server.State === 'follows');
  const health = statistic(`${healthy.length} of ${servers.length}`, 'servers are well');
  if (cluster.LeaderlessSince) {
    return [
      health,
      statistic(cluster.Missing, 'more must come back before writes go on'),
      statistic(elapsedTime(cluster.LeaderlessSince), 'without a leader'),
    ];
  }
  const election = changes?.find((change) => change.To === 'leads');
  const alive = members.filter((member) => member.Status === MEMBER_ALIVE);
  return [
    health,
    statistic(cluster.FailureTolerance, 'more may fail before writes stop'),
    statistic(elapsedTime(election?.Time), 'since the leader last changed'),
    statistic(`${alive.length} of ${members.length}`, 'members alive'),
  ];
}

/**
 * @param {Content} value
 * @param {string} label
 */
function statistic(value, label) {
  return mutedParagraph(html('b', value), label);
}

/** @param {Server[]} servers */
function lagChart(servers) {
  const scale = Math.max(MIN_LAG_SCALE, ...servers.map((server) => server.Behind));
  const lanes = servers.map((server) => {
    const status = SERVER_STATUSES[server.State];
    const percent = 100 - (100 * server.Behind) / scale;
    return [
      html('div', rowLink('nodes', server.Node), server.State === 'leads' && ' leads'),
      svg(`svg.lane.${status}`, server.State !== 'silent' && svg('circle', { cx: `${percent}%`, r: 7 })),
      html(`div.${status}`, lagLabel(server)),
    ];
  });
  return html('div.lanes', lanes);
}

/** @param {Server} server */
function lagLabel(server) {
  if (server.State === 'silent') {
    return 'is not heard';
  }
  if (server.Behind) {
    return `${pluralize(server.Behind, 'entry', 'entries')} behind`;
  }
  return store.cluster.LeaderlessSince ? 'waits' : 'in step';
}

/** @param {Server} successor */
function transferButton(successor) {
  return confirmButton(`Hand leadership to ${successor.Node}`, 'Yes: writes pause for a second', async () => {
    const response = await request('POST', `/v1/operator/raft/transfer-leader?id=${successor.ID}`);
    reportWrite(response, `${successor.Node} is to lead.`);
  });
}
