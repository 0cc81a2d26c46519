// Draws nodes around an origin. The radius is the estimated round-trip time; the angle only keeps neighbours together.

import { svg } from '../dom.js';
import { pageUrl, withQuery } from '../router.js';
import { shortNodeName } from '../store.js';
import { nodeStatuses } from './status.js';

/** @import { Coordinate } from '../api/types.js' */

/** @typedef {{names: string[], latencyMs: number, angle: number}} Marker */

const RADIUS = 250;
const RINGS_MS = [0.5, 2, 10, 50, 200];
/** The scale is roughly linear below this latency, and logarithmic above. */
const LINEAR_RANGE_MS = 0.25;
const MAX_SEPARATE_MARKERS = 60;
/** More labels would cover each other, so only the origin keeps its own. */
const MAX_LABELS = 8;
const MERGE_LATENCY_MS = 0.3;
const MERGE_ANGLE = 0.25;
/** Spreads out nodes whose coordinates give no direction. */
const GOLDEN_ANGLE = 2.4;
const POWER_ITERATIONS = 12;

/**
 * @param {Coordinate} from
 * @param {Coordinate} to
 */
export function roundTripMs(from, to) {
  const distance = Math.hypot(...subtract(from.Vec, to.Vec)) + from.Height + to.Height;
  const adjusted = distance + from.Adjustment + to.Adjustment;
  return 1000 * (adjusted > 0 ? adjusted : distance);
}

/**
 * @param {string} origin
 * @param {Map<string, Coordinate>} coordinates By node name.
 */
export function latencyMap(origin, coordinates) {
  const markers = mergeCrowded(placeMarkers(origin, coordinates));
  const maxLatencyMs = Math.max(...markers.map((marker) => marker.latencyMs), 0.1);
  /** @param {number} latencyMs */
  const radiusOf = (latencyMs) =>
    (RADIUS * Math.log1p(latencyMs / LINEAR_RANGE_MS)) / Math.log1p(maxLatencyMs / LINEAR_RANGE_MS);

  const rings = RINGS_MS.filter((latencyMs) => latencyMs < maxLatencyMs * 1.2).map((latencyMs) => [
    svg('circle.ring', { r: radiusOf(latencyMs) }),
    svg('text.scale', { x: 4, y: -radiusOf(latencyMs) - 3 }, `${latencyMs} ms`),
  ]);
  const nodeStatus = nodeStatuses();
  const links = markers.map(({ names: [name, ...others], latencyMs, angle }) => {
    const x = radiusOf(latencyMs) * Math.cos(angle);
    const y = radiusOf(latencyMs) * Math.sin(angle);
    const more = others.length > 0 && ` +${others.length}`;
    const hasLabel = name === origin || markers.length <= MAX_LABELS;
    return svg(
      'a',
      {
        href: withQuery(pageUrl('nodes'), `from=${encodeURIComponent(name)}`),
        label: `${name}, ${latencyMs.toFixed(1)} ms`,
      },
      svg(`circle.${nodeStatus(name)}`, { cx: x, cy: y, r: name === origin ? 8 : 6 }),
      svg('title', name, more),
      hasLabel && svg('text', { x, y: y + 24, 'text-anchor': 'middle' }, shortNodeName(name), more),
    );
  });
  return svg(
    'svg.map',
    { viewBox: '-300 -285 600 570', role: 'group', label: `Nodes by their distance from ${origin}` },
    rings,
    links,
  );
}

/**
 * @param {string} origin
 * @param {Map<string, Coordinate>} coordinates
 * @returns {Marker[]}
 */
function placeMarkers(origin, coordinates) {
  const centre = coordinates.get(origin);
  if (!centre) {
    return [];
  }
  const first = principalComponent([...coordinates.values()].map((coordinate) => subtract(coordinate.Vec, centre.Vec)));
  const second = principalComponent(first.residuals);
  return [...coordinates].map(([name, coordinate], index) => ({
    names: [name],
    latencyMs: name === origin ? 0 : roundTripMs(centre, coordinate),
    angle: Math.atan2(second.scores[index], first.scores[index]) || index * GOLDEN_ANGLE,
  }));
}

/** @param {Marker[]} markers */
function mergeCrowded(markers) {
  if (markers.length <= MAX_SEPARATE_MARKERS) {
    return markers;
  }
  const groups = Map.groupBy(
    markers,
    ({ latencyMs, angle }) => `${Math.round(latencyMs / MERGE_LATENCY_MS)} ${Math.round(angle / MERGE_ANGLE)}`,
  );
  return [...groups.values()].map((group) => ({ ...group[0], names: group.flatMap((marker) => marker.names) }));
}

/**
 * Finds the axis of widest spread by power iteration.
 * @param {number[][]} points
 * @returns Each point's position along the axis, and what remains of the point without that component.
 */
function principalComponent(points) {
  const columns = points[0].map((_, dimension) => points.map((point) => point[dimension]));
  let scores = points.map((_, index) => index);
  /** @type {number[]} */
  let axis = [];
  for (let iteration = 0; iteration < POWER_ITERATIONS; iteration++) {
    const direction = columns.map((column) => dotProduct(scores, column));
    axis = direction.map((value) => value / Math.hypot(...direction) || 0);
    scores = points.map((point) => dotProduct(point, axis));
  }
  const residuals = points.map((point, index) =>
    point.map((value, dimension) => value - axis[dimension] * scores[index]),
  );
  return { scores, residuals };
}

/**
 * @param {number[]} left
 * @param {number[]} right
 */
function dotProduct(left, right) {
  return left.reduce((sum, value, index) => sum + value * right[index], 0);
}

/**
 * @param {number[]} left
 * @param {number[]} right
 */
function subtract(left, right) {
  return left.map((value, index) => value - right[index]);
}
