// Ends sessions, which frees their locks.

import { request } from '../api/client.js';
import { writePermission } from '../api/permissions.js';
import { confirmButton, disabledReason, reportWrite } from './controls.js';

/** @import { Session } from '../api/types.js' */

/** @param {Session} session */
export function endSessionButton(session) {
  const permission = writePermission('session', session.Node);
  const button = confirmButton(permission, {
    label: 'End session',
    confirmation: session.Behavior === 'delete' ? 'Yes, delete its keys' : 'Yes, release its locks',
    subject: session.ID,
    action: async () => reportWrite(await request('PUT', `/v1/session/destroy/${session.ID}`), 'Session ended.'),
  });
  return [button, disabledReason(permission)];
}
