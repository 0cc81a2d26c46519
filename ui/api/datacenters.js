// Which datacenters exist, and whether the selected one can be reached.

import { scheduleRender } from '../router.js';
import { store } from '../store.js';
import { DATACENTERS_URL, request } from './client.js';
import { cachedQuery } from './queries.js';

/** @import { Cached } from './queries.js' */

const PROBE_INTERVAL_MS = 2000;

/** @returns {Cached<string[]>} Includes those that are unreachable. */
export function queryDatacenters() {
  return cachedQuery(DATACENTERS_URL);
}

/** Keeps `store.datacenterError` current. The stream stays open while its datacenter is unreachable, so it cannot tell. */
export async function probeDatacenter() {
  if (!document.hidden) {
    // This needs neither a token nor a leader.
    const { status, text } = await request('GET', '/v1/status/leader');
    store.datacenterError = status === 500 ? text : '';
    scheduleRender();
  }
  setTimeout(probeDatacenter, PROBE_INTERVAL_MS);
}
