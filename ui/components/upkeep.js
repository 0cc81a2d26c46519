// What is due: certificates, backups and upgrades. These are only facts; the agents judge them, and raise troubles.

import { isAclDenial } from '../api/client.js';
import { decodeText } from '../api/kv.js';
import { latestResponse } from '../api/queries.js';
import { html } from '../dom.js';
import { compareNames, excerpt, formatDuration, shellQuote } from '../format.js';
import { pageUrl, withQuery } from '../router.js';
import { agent, datacenter, isRemote, mayBeHidden, secondsUntil, shortNodeName, store } from '../store.js';
import { copyButton } from './controls.js';
import { commandNote, mutedText, propertyList, section, shortList, textLink } from './elements.js';
import { troubleCards } from './trouble.js';

/** @import { KeyEntry, Member, MeshRoots, Metrics, Upgrade } from '../api/types.js' */
/** @import { Content } from '../dom.js' */

const SNAPSHOT_LOCK = 'consul-snapshot/lock';
const CONDITIONS = /^(certificate|backup)-/;
const MAX_TROUBLES = 3;

/** @param {Member[]} members Those that have not left. */
export function upkeep(members) {
  const troubles = store.troubles.filter(
    ({ Kind: kind, Node: reporter, Condition: name = '' }) => (kind === 'cluster' && reporter) || CONDITIONS.test(name),
  );
  const owner = !isRemote && ` of ${shortNodeName(agent.node)}`;
  const certificates = propertyList([
    [['Certificate', owner], gauge('agent.tls.cert.expiry', expiry)],
    [['Trusted CA', owner], gauge('lictor.tls.ca.expiry', expiry)],
    ['Root of the mesh', fact('/v1/connect/ca/roots', 'permission', meshRoot)],
  ]);
  const backups = propertyList([
    [['Automatic backup', owner], gauge('lictor.backup.age', (age) => ['Has all changes until ', moment(-age)])],
    [
      'Snapshot agent',
      fact(`/v1/kv/${SNAPSHOT_LOCK}`, `key:read on “${SNAPSHOT_LOCK}”`, lastSnapshot, `No record in ${SNAPSHOT_LOCK}`),
    ],
  ]);
  const versions = propertyList([
    ['Servers', versionCounts(members, 'consul')],
    ['Client agents', versionCounts(members, 'node')],
    ['Feature level', fact('/v1/operator/upgrade', 'operator:read', featureLevel)],
  ]);
  const { shown, more } = shortList('troubles', troubles, MAX_TROUBLES);
  return [
    troubleCards(shown),
    more,
    html(
      'div.upkeep',
      section('Certificates', certificates),
      section('Backups', backups),
      section('Versions', versions),
    ),
  ];
}

/**
 * Shows a response, or why there is none.
 * @template T
 * @param {string} url
 * @param {string} permission What the request needs.
 * @param {(body: T) => Content} show
 * @param {string} absence What status 404 means.
 */
function fact(url, permission, show, absence = 'Not reported') {
  const response = latestResponse(url);
  if (!response) {
    return mutedText('Loading…');
  }
  if (response.ok && response.json) {
    return show(/** @type {T} */ (response.json));
  }
  if (response.status === 404) {
    return mutedText(absence);
  }
  if (isAclDenial(response)) {
    return unknown(`this token lacks ${permission}`);
  }
  return unknown(response.status ? excerpt(response.text) : 'the agent does not respond');
}

/** @param {string} reason */
function unknown(reason) {
  return mutedText('Unknown: ', reason);
}

/**
 * A missing gauge proves nothing, since the agent may filter its metrics.
 * @param {string} name Without the prefix, which is configurable.
 * @param {(value: number) => Content} show
 */
function gauge(name, show) {
  if (isRemote) {
    return unknown('this agent is in another datacenter');
  }
  return fact('/v1/agent/metrics', 'agent:read', (/** @type {Metrics} */ metrics) => {
    const found = metrics.Gauges.find((candidate) => `.${candidate.Name}`.endsWith(`.${name}`));
    return found ? show(found.Value) : mutedText('Not reported');
  });
}

/** @param {number} seconds From now; negative for the past. */
function moment(seconds) {
  const duration = html('b', formatDuration(Math.abs(seconds)));
  const date = new Date(Date.now() + store.clockSkewMs + 1000 * seconds).toLocaleDateString([], {
    dateStyle: 'medium',
  });
  return [seconds > 0 ? ['in ', duration] : [duration, ' ago'], mutedText(' · ', date)];
}

/** @param {number} seconds */
function expiry(seconds) {
  return seconds > 0 ? ['Expires ', moment(seconds)] : html('b.critical', 'Has expired');
}

/** @param {MeshRoots} roots */
function meshRoot(roots) {
  const root = roots.Roots?.find((candidate) => candidate.Active);
  return root ? expiry(secondsUntil(root.NotAfter)) : mutedText('Not created yet');
}

/** @param {KeyEntry[]} entries */
function lastSnapshot([lock]) {
  // Any client may have written the value, so it need not be JSON.
  const time = decodeText(lock.Value)?.match(/"LastSnapshotUnixMs": *(\d+)/)?.[1];
  return [
    time ? ['Saved ', moment(secondsUntil(Number(time)))] : 'No backup is recorded',
    !lock.Session && html('p', 'No snapshot agent holds the lock.'),
  ];
}

/**
 * @param {Member[]} members
 * @param {string} role
 */
function versionCounts(members, role) {
  if (!members.length) {
    return unknown(isRemote ? 'this agent is in another datacenter' : 'no members are visible');
  }
  const groups = Map.groupBy(
    members.filter((member) => member.Tags.role === role),
    (member) => member.Tags.lictor ?? '',
  );
  const counts = [...groups]
    .sort(([left], [right]) => compareNames(right, left))
    .map(([version, group], index) => [
      index > 0 && ', ',
      `${group.length} on `,
      version ? textLink(withQuery(pageUrl('nodes'), new URLSearchParams({ version })), version) : 'an unknown version',
    ]);
  if (!counts.length) {
    return mayBeHidden('nodes') ? unknown('ACLs may hide them') : mutedText('None');
  }
  return [counts.length > 1 && html('b', 'Mixed: '), counts, mayBeHidden('nodes') && mutedText('; ACLs may hide more')];
}

/** @param {Upgrade} upgrade */
function featureLevel({
  FeatureLevel: level,
  SupportedLevel: next,
  Held: isHeld,
  RisesInSeconds: seconds,
  Servers: servers,
}) {
  if (level >= next) {
    const isLeaderEarlier = servers.some((server) => (server.Level ?? 0) > next);
    return `${level}, ${isLeaderEarlier ? 'can rise only once the leader is upgraded too' : 'the highest of this release'}`;
  }
  if (isHeld) {
    const command = `lictor operator upgrade finish${isRemote ? ` -datacenter=${shellQuote(datacenter)}` : ''}`;
    return [
      html('b', `Held at ${level}`),
      `. To raise it to ${next}, which rules out a rollback, run `,
      copyButton(command),
      commandNote(),
    ];
  }
  return `${level}, rises to ${next} ${seconds === null ? 'once every server supports that' : `in ${formatDuration(seconds)}`}`;
}
