// Ends sessions, and says what that does to their keys.

import { isFiltered, request } from '../api/client.js';
import { fetchFolder } from '../api/kv.js';
import { writePermission } from '../api/permissions.js';
import { html } from '../dom.js';
import { listNames, pluralize } from '../format.js';
import { mayBeHidden } from '../store.js';
import { planButton, reportWrite } from './controls.js';

/** @import { KeyEntry, Session } from '../api/types.js' */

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
 * The API has no list of a session's keys, so this reads all keys.
 * @param {Session[]} sessions
 * @param {KeyEntry[]} knownLocks
 */
export async function describeEnd(sessions, knownLocks = []) {
  const { json: entries = knownLocks, ok, status, headers } = await fetchFolder('');
  const isComplete = (ok || status === 404) && !mayBeHidden('keys') && !isFiltered(headers);

  const effects = sessions.map(({ ID: id, Name: name, Behavior: behavior }) => {
    const keys = entries.filter((entry) => entry.Session === id).map((entry) => entry.Key);
    const effect =
      behavior === 'delete' ? `deletes ${pluralize(keys.length, 'key')}` : `releases ${pluralize(keys.length, 'lock')}`;
    return `Ending the session ${name || id} ${keys.length ? `${effect}: ${listNames(keys)}` : 'affects no visible key'}.`;
  });
  return [...effects, !isComplete && 'Not all keys could be read, so it may affect others.'];
}
