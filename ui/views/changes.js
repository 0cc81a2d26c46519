// The change journal, as a timeline and a list.

import { queryChanges } from '../api/queries.js';
import { changeList, changeStatus } from '../components/change-list.js';
import { filterChip, filterLinks } from '../components/controls.js';
import { paginate } from '../components/table.js';
import { html, svg } from '../dom.js';
import { formatDuration } from '../format.js';
import { queryParameter } from '../router.js';
import { secondsSince } from '../store.js';

/** @import { Change } from '../api/types.js' */

/** All that the catalog keeps. */
const MAX_CHANGES_PER_KIND = 2000;
const LANE_HEIGHT = 24;
const AXIS_END = 1190;
const AXIS_LENGTH = 1100;
const KINDS = [
  { value: 'check', label: 'Checks' },
  { value: 'service', label: 'Services' },
  { value: 'node', label: 'Nodes' },
  { value: 'key', label: 'Keys' },
  { value: 'server', label: 'Servers' },
];
const PERIODS = [
  { value: '10m', label: '10 minutes', seconds: 600, intervals: 5 },
  { value: '1h', label: '1 hour', seconds: 3600, intervals: 6 },
  { value: '24h', label: '1 day', seconds: 86400, intervals: 6 },
];

export function changesView() {
  const period = PERIODS.find(({ value }) => value === queryParameter('since')) ?? PERIODS[0];
  const selectedKind = KINDS.find(({ value }) => value === queryParameter('kind'))?.value ?? '';
  const about = queryParameter('about');

  // One query for each kind, so that a busy kind does not displace the others.
  const kinds = selectedKind ? [selectedKind] : KINDS.map(({ value }) => value);
  const results = kinds.map((kind) => queryChanges({ limit: MAX_CHANGES_PER_KIND, since: period.value, kind, about }));
  const changes = results.every((result) => result != null)
    ? results.flat().sort((left, right) => right.Index - left.Index)
    : undefined;
  const { visible, pager } = paginate(changes ?? []);

  return [
    html('h1', 'Changes'),
    html(
      'div.bar',
      filterLinks('since', PERIODS, period.value),
      filterLinks('kind', [{ value: '', label: 'All' }, ...KINDS], selectedKind),
      filterChip('about', 'Only'),
    ),
    changes && timeline(changes, period),
    changeList(results.includes(null) ? null : changes && visible),
    pager,
  ];
}

/**
 * One lane for each kind, so that simultaneous changes line up.
 * @param {Change[]} changes
 * @param {{seconds: number, intervals: number}} period
 */
function timeline(changes, { seconds, intervals }) {
  /** @param {number} age In seconds. */
  const positionOf = (age) => AXIS_END - Math.min(1, age / seconds) * AXIS_LENGTH;
  const ticks = Array.from({ length: intervals + 1 }, (_, index) => {
    const age = (index * seconds) / intervals;
    const x = positionOf(age);
    return [
      svg('path', { d: `M${x} 4V120` }),
      svg('text', { x, y: 137, 'text-anchor': 'middle' }, age ? formatDuration(age) : 'now'),
    ];
  });
  const lanes = KINDS.map(({ value, label }, index) => {
    const top = index * LANE_HEIGHT;
    const marks = changes
      .filter((change) => change.Kind === value)
      .map((change) => ({ status: changeStatus(change), x: Math.round(positionOf(secondsSince(change.Time))) }));
    // Of dots that would cover each other, one is drawn.
    const dots = [...Map.groupBy(marks, ({ status, x }) => status + x).values()].map(([{ status, x }]) =>
      svg(`circle.${status}`, { cx: x, cy: top + 14, r: 5 }),
    );
    return [svg('text', { y: top + 18 }, label), dots];
  });
  return svg('svg.time', { viewBox: '0 0 1210 142', 'aria-hidden': true }, ticks, lanes);
}
