// Instances that fail for their callers. The catalog has a check only for those that reports have removed from
// discovery. The others pass there, and appear only among the troubles.

/** @import { Check, Instance, Trouble } from './types.js' */

const CHECK_PREFIX = '_callers:';

/** @param {Pick<Check, 'CheckID'>} check */
export function isCallerCheck(check) {
  return check.CheckID.startsWith(CHECK_PREFIX);
}

/** @param {Trouble} trouble */
export function isCallerTrouble(trouble) {
  return trouble.Condition === 'caller-reports';
}

/** @param {Instance} instance */
export function failsCallers({ callerCheck, Check: check }) {
  return Boolean(callerCheck || (check && isCallerCheck(check)));
}

/**
 * The agent's description, in sentences that need no knowledge of the setting `lictor-reporters`.
 * @param {Trouble} trouble
 */
export function callerSentence({ Output: output = '' }) {
  const sentences = output
    .replace(/the service has no lictor-reporters$/, 'the service does not let callers remove instances')
    .replace(/no token of these callers .* lictor-reporters$/, 'these callers may not remove instances')
    .replace('; it stays, as ', '. It stays in discovery, because ');
  return `${sentences}.`;
}

/**
 * Returns the instance as if the trouble were one of its checks.
 * @param {Instance} instance
 * @param {Trouble} trouble
 * @returns {Instance}
 */
export function withCallerTrouble(instance, trouble) {
  /** @type {Check} */
  const callerCheck = {
    Node: instance.Node,
    CheckID: CHECK_PREFIX + instance.ID,
    Name: 'Fails for callers',
    Status: trouble.Status,
    Output: callerSentence(trouble),
    Notes: '',
    Type: '',
    Interval: '',
    ServiceID: instance.ID,
    ServiceName: instance.Service,
  };
  if (instance.Status !== 'passing') {
    return { ...instance, callerCheck };
  }
  const { Status: status, Since: since } = trouble;
  const periods = [
    ...(instance.History ?? [{ Time: instance.Since, Status: instance.Status }]),
    { Time: since, Status: status },
  ];
  const history = periods.flatMap(({ Time, Status }) => (Time ? [{ Time, Status }] : []));
  return { ...instance, callerCheck, Check: callerCheck, Status: status, Since: since, History: history };
}
