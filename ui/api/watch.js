// Keeps the store current from the agent's server-sent events. It uses `fetch`, as `EventSource` cannot send a token.

import { scheduleRender } from '../router.js';
import { instanceKey, resetStore, store } from '../store.js';
import { fetchWithToken, isAclDenial } from './client.js';
import { isMaintenanceCheck } from './maintenance.js';
import { TOKEN_EVENT } from './token.js';

/** @import { Instance, KeyedEvent, WatchEvent } from './types.js' */

const WATCHES = ['instances', 'troubles', 'changes', 'nodes', 'state'];
/** The agent keeps a stream open after its token has expired or been deleted. */
const INVALID_TOKEN_COMMENT = /^: \w+: 403 .*ACL not found/;
const MIN_BACKOFF_MS = 1000;
const MAX_BACKOFF_MS = 15_000;
/** The `Date` header is too coarse to measure a smaller skew. */
const MIN_CLOCK_SKEW_MS = 2000;

/** @type {Set<string>} */
const receivedWatches = new Set();
/** @type {AbortController | null} */
let connection = null;
let lastEventId = '';
let backoffMs = MIN_BACKOFF_MS;

/** Streams while the tab is visible. Browsers allow only six connections to a host across all tabs. */
export function startWatching() {
  document.addEventListener('visibilitychange', reconnect);
  addEventListener(TOKEN_EVENT, () => {
    resetStore();
    receivedWatches.clear();
    backoffMs = MIN_BACKOFF_MS;
    reconnect();
  });
  connect();
}

function reconnect() {
  connection?.abort();
  connection = null;
  // A resumed stream would not confirm that unchanged troubles are current.
  lastEventId = '';
  store.troublesPending = true;
  connect();
}

async function connect() {
  if (connection || document.hidden) {
    return;
  }
  connection = new AbortController();
  const { signal } = connection;
  let isForbidden = false;
  try {
    const response = await fetchWithToken(`/v1/watch?stale&${WATCHES.join('&')}`, {
      signal,
      headers: lastEventId ? { 'Last-Event-ID': lastEventId } : {},
    });
    if (response.ok && response.body) {
      const skew = Date.parse(response.headers.get('date') ?? '') - Date.now();
      store.streamRefusal = '';
      store.clockSkewMs = Math.abs(skew) > MIN_CLOCK_SKEW_MS ? skew : 0;
      isForbidden = await readMessages(response.body.pipeThrough(new TextDecoderStream()).getReader());
    } else if (response.status === 403) {
      isForbidden = true;
      const text = await response.text();
      store.streamRefusal = isAclDenial({ status: response.status, text }) ? '' : text;
    }
  } catch {
    // A broken stream is retried like one that has ended.
  }
  if (signal.aborted) {
    return;
  }
  connection = null;
  store.connection = isForbidden ? 'forbidden' : 'disconnected';
  if (isForbidden) {
    // The header would keep showing these.
    store.troubles = [];
    store.cluster = {};
    lastEventId = '';
  }
  store.nextRetry = Date.now() + backoffMs;
  setTimeout(connect, backoffMs);
  backoffMs = Math.min(backoffMs * 2, MAX_BACKOFF_MS);
  scheduleRender();
}

/**
 * Returns whether the stream has ended because its token is no longer valid.
 * @param {ReadableStreamDefaultReader<string>} reader
 */
async function readMessages(reader) {
  let incomplete = '';
  let lastCharacter = '';
  while (true) {
    const { value, done } = await reader.read();
    if (done) {
      return false;
    }
    backoffMs = MIN_BACKOFF_MS;
    // A snapshot can have megabytes, so only the new text is searched for its end.
    const endsMessage = (lastCharacter + value).includes('\n\n');
    lastCharacter = value.slice(-1);
    incomplete += value;
    if (!endsMessage) {
      continue;
    }
    const messages = incomplete.split('\n\n');
    incomplete = messages.pop() ?? '';
    if (messages.some((message) => INVALID_TOKEN_COMMENT.test(message))) {
      await reader.cancel();
      return true;
    }
    messages.forEach(handleMessage);
    if (receivedWatches.size === WATCHES.length) {
      store.connection = 'connected';
    }
    scheduleRender();
  }
}

/** @param {string} message */
function handleMessage(message) {
  if (message.startsWith(':')) {
    store.streamComment = message.slice(': '.length);
    const failed = WATCHES.find((watch) => store.streamComment.startsWith(`${watch}:`));
    if (failed) {
      store.watchFailures.set(failed, Date.now());
    }
    return;
  }
  /** @type {WatchEvent} */
  const event = { ...JSON.parse(messageField(message, 'data')), type: messageField(message, 'event') };
  lastEventId = messageField(message, 'id');
  receivedWatches.add(event.Watch);
  const wasCutOff = store.watchFailures.has('state') || !store.cluster.Leader;
  store.watchFailures.delete(event.Watch);
  applyEvent(event);
  store.streamComment = '';

  // A watch that recovers without a change sends nothing, and may still be in its backoff.
  if (event.Watch === 'state' && wasCutOff && store.cluster.Leader && store.watchFailures.size > 0) {
    setTimeout(reconnect);
  }
}

/**
 * @param {string} message
 * @param {string} name
 */
function messageField(message, name) {
  const prefix = `${name}: `;
  return message
    .split('\n')
    .filter((line) => line.startsWith(prefix))
    .map((line) => line.slice(prefix.length))
    .join('\n');
}

/** @param {WatchEvent} event */
function applyEvent(event) {
  switch (event.Watch) {
    case 'instances':
      (event.type === 'snapshot' ? event.Rows : [event.Row]).forEach(markMaintenance);
      updateRows(store.instances, event, instanceKey);
      break;
    case 'nodes':
      updateRows(store.nodes, event, (node) => node.Node);
      store.nodeShortener = undefined;
      break;
    case 'troubles':
      store.troubles = event.Rows;
      store.troublesPending = false;
      break;
    case 'changes':
      store.changes = event.Rows;
      break;
    case 'state':
      store.cluster = event.type === 'snapshot' ? event.Rows : { ...store.cluster, [event.Key]: event.Row };
      // Its `LastContact` changes every second, which makes it a heartbeat.
      store.lastHeartbeat = Date.now();
      break;
  }
}

/**
 * @template Row
 * @param {Map<string, Row>} rows
 * @param {KeyedEvent<string, Row>} event
 * @param {(row: Row) => string} keyOf
 */
function updateRows(rows, event, keyOf) {
  if (event.type === 'snapshot') {
    rows.clear();
    event.Rows.forEach((row) => rows.set(keyOf(row), row));
  } else if (event.type === 'set') {
    rows.set(event.Key, event.Row);
  } else {
    rows.delete(event.Key);
  }
}

/**
 * The API reports maintenance mode as a critical check.
 * @param {Instance | undefined} instance
 */
function markMaintenance(instance) {
  if (instance?.Check && isMaintenanceCheck(instance.Check)) {
    instance.Status = 'maintenance';
  }
}
