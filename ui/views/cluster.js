// The servers: leader, failure tolerance, what is due, replication lag and leadership transfer.

import { request } from '../api/client.js';
import { MEMBER_ALIVE, queryAgents } from '../api/fleet.js';
import { writePermission } from '../api/permissions.js';
import { queryChanges } from '../api/queries.js';
import { changeList } from '../components/change-list.js';
import { actionBar, confirmButton, reportWrite } from '../components/controls.js';
import { elapsedTime, mutedParagraph, nodeName, rowLink, section } from '../components/elements.js';
import { isTroubleCurrent, serverStatus } from '../components/status.js';
import { upkeep } from '../components/upkeep.js';
import { html, svg } from '../dom.js';
import { checkTitle, pluralize, serverTrouble } from '../format.js';
import { pageUrl } from '../router.js';
import { isRemote, mayBeHidden, outage, shortNodeName, store, troublesOn } from '../store.js';

/** @import { Cached } from '../api/queries.js' */
/** @import { Change, Member, Server } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

/** In log entries. Keeps a small lag from filling the whole chart. */
const MIN_LAG_SCALE = 100;
/** The leader may report these for another server or program. */
const FOREIGN_CONDITIONS = ['backup-overdue', 'bridge'];

export function clusterView() {
  const { Leader: leader, Servers: servers = [] } = store.cluster;
  const members = queryAgents();
  const changes = queryChanges({ kind: 'server', limit: 50 });
  if (!servers.length) {
    return [
      html('h1', 'Cluster'),
      mutedParagraph(mayBeHidden('nodes') ? 'No servers are visible to this token.' : 'No servers are known yet.'),
      upkeep(members),
    ];
  }
  return [
    html('h1', headline(servers)),
    html('div.facts', statistics(servers, members, changes)),
    section('Replication lag', lagChart(servers), leader && servers.length > 1 && !outage() && transferButton(servers)),
    upkeep(members),
    section('Server changes', changeList(changes)),
  ];
}

/** @param {Server[]} servers */
function headline(servers) {
  const { Leader: leader } = store.cluster;
  const troubles = servers.map(serverTrouble).map((trouble) => trouble && `, ${trouble}`);
  if (outage() === 'leaderless') {
    return ['The cluster has no leader', troubles];
  }
  if (outage()) {
    return 'The state of the servers is unknown';
  }
  return [`${leader ? shortNodeName(leader) : 'A hidden server'} is the leader`, troubles];
}

/**
 * A server may keep up with the log although its agent reports a full disk, for example.
 * @param {Server} server
 */
function criticalTrouble(server) {
  const own = troublesOn(server.Node).filter(({ Condition: name = '' }) => !FOREIGN_CONDITIONS.includes(name));
  return own.find((trouble) => trouble.Status === 'critical' && isTroubleCurrent(trouble));
}

/** @param {Server} server */
function isHealthy(server) {
  return serverStatus(server) === 'passing' && !criticalTrouble(server);
}

/**
 * @param {Server[]} servers
 * @param {Member[]} members
 * @param {Cached<Change[]>} changes
 */
function statistics(servers, members, changes) {
  const { cluster } = store;
  if (outage() === 'leaderless') {
    const silent = servers.filter((server) => server.State === 'silent');
    return [
      statistic(`${silent.length} of ${servers.length}`, 'servers are known to be unreachable'),
      Boolean(cluster.Missing) && statistic(cluster.Missing, 'more needed for a quorum'),
      statistic(elapsedTime(cluster.LeaderlessSince), 'without a leader'),
    ];
  }
  if (outage()) {
    return null;
  }

  const election = changes?.find((change) => change.To === 'leads');
  const alive = members.filter((member) => member.Status === MEMBER_ALIVE);
  return [
    statistic(`${servers.filter(isHealthy).length} of ${servers.length}`, 'servers are healthy'),
    statistic(cluster.FailureTolerance, 'failure tolerance'),
    statistic(elapsedTime(election?.Time) ?? '–', 'since the last election'),
    !isRemote && statistic(`${alive.length} of ${members.length}`, 'members alive'),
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
    const status = criticalTrouble(server) ? 'critical' : serverStatus(server);
    const percent = 100 - (100 * server.Behind) / scale;
    return [
      html(
        'div',
        rowLink(pageUrl('nodes', server.Node), nodeName(server.Node)),
        server.State === 'leads' && !outage() && [' ', html('span.tag', 'leader')],
      ),
      svg(`svg.lane.${status}`, server.State !== 'silent' && !outage() && svg('circle', { cx: `${percent}%`, r: 7 })),
      html(`div.${status}`, lagLabel(server)),
    ];
  });
  return html('div.lanes', lanes);
}

/** @param {Server} server */
function lagLabel(server) {
  if (serverStatus(server) === 'unknown') {
    return 'unknown';
  }
  if (server.State === 'silent') {
    return 'unreachable';
  }
  const trouble = criticalTrouble(server);
  if (trouble?.Check) {
    return checkTitle(trouble.Check, trouble.Status);
  }
  if (server.Behind) {
    return `${pluralize(server.Behind, 'entry', 'entries')} behind`;
  }
  return 'up to date';
}

/** @param {Server[]} servers */
function transferButton(servers) {
  const successor = servers.find((server) => server.State === 'follows' && server.Voter && isHealthy(server));
  if (!successor) {
    return html('p.bar.quiet', 'Leadership cannot be transferred: no other voter is healthy.');
  }
  const permission = writePermission('operator');
  const action = async () => {
    const response = await request('POST', `/v1/operator/raft/transfer-leader?id=${successor.ID}`);
    reportWrite(response, `Transferring leadership to ${successor.Node}.`);
  };
  const label = `Transfer leadership to ${shortNodeName(successor.Node)}`;
  return actionBar(
    permission,
    confirmButton(permission, { label, confirmation: 'Yes, pause writes for a second', action }),
  );
}
