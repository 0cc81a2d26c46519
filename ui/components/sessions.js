// Ends sessions, and says what that does to their keys.

import { isFiltered, request } from '../api/client.js';
import { fetchLocks, queryLocks } from '../api/kv.js';
import { writePermission } from '../api/permissions.js';
import { html } from '../dom.js';
import { formatDuration, listNames, pluralize } from '../format.js';
import { keyUrl } from '../router.js';
import { mayBeHidden } from '../store.js';
import { planButton, reportWrite } from './controls.js';
import { shortList, textLink } from './elements.js';

/** @import { KeyEntry, Session } from '../api/types.js' */

const MAX_LOCKS = 3;

/**
 * Links to the keys whose locks a session holds; `false` if there are none.
 * @param {Session} session
 */
export function heldLocks(session) {
  const locks = queryLocks('').filter((lock) => lock.Session === session.ID);
  const { shown, more } = shortList(session.ID, locks, MAX_LOCKS);
  return locks.length > 0 && [shown.map(({ Key: key }) => html('div', textLink(keyUrl(key), key))), more];
}

/**
 * @param {Session} session
 * @param {KeyEntry[]} knownLocks Named if the token may not list all keys.
 */
export function endSessionButton(session, knownLocks = []) {
  const permission = writePermission('session', session.Node);
  const plan = async () => ({
    confirmation: session.Behavior === 'delete' ? 'Yes, delete its keys' : 'Yes, release its locks',
    effects: await describeEnd([session], knownLocks),
    action: async () => reportWrite(await request('PUT', `/v1/session/destroy/${session.ID}`), 'Session ended.'),
  });
  return [
    planButton(permission, { label: 'End session', subject: session.ID, plan }),
    permission.reason && html('span.reason', permission.reason),
  ];
}

/**
 * @param {Session[]} sessions
 * @param {KeyEntry[]} knownLocks
 */
export async function describeEnd(sessions, knownLocks = []) {
  const { json: entries = knownLocks, ok, headers } = await fetchLocks();
  const isComplete = ok && !mayBeHidden('keys') && !isFiltered(headers);

  const effects = sessions.flatMap(({ ID: id, Name: name, Behavior: behavior, LockDelay: delay }) => {
    const keys = entries.filter((entry) => entry.Session === id).map((entry) => entry.Key);
    const effect =
      behavior === 'delete' ? `deletes ${pluralize(keys.length, 'key')}` : `releases ${pluralize(keys.length, 'lock')}`;
    return [
      `Ending the session ${name || id} ${keys.length ? `${effect}: ${listNames(keys)}` : 'affects no visible key'}.`,
      keys.length > 0 &&
        delay > 0 &&
        `Because of its lock delay, these locks cannot be taken for ${formatDuration(delay / 1e9)}.`,
    ];
  });
  return [...effects, !isComplete && 'Not all keys could be read, so it may affect others.'];
}
