/**
 * The geometry of the playground's ring: where the replicas, their network links and the in-flight messages are drawn.
 * Coordinates are in px from the center of the ring.
 */
import type { InFlightMessage } from './messages.js';

export type Point = readonly [x: number, y: number];

export const REPLICA_RADIUS = 32;
export const MESSAGE_RADIUS = 10;
const RING_RADIUS = 135;
/** The minimum gap between two circles, which leaves space for their outlines. */
const GAP = 3;
/** The distance between the positions that are tried for a message. */
const SEARCH_STEP = 2;

export function replicaPosition(id: number, replicas: number): Point {
  const angle = (2 * Math.PI * (id - 1)) / replicas;
  return [RING_RADIUS * Math.sin(angle), -RING_RADIUS * Math.cos(angle)];
}

/** The ends of the network link between two replicas, on the edges of their circles. */
export function linkEnds(a: number, b: number, replicas: number): readonly [Point, Point] {
  const [from, to] = [replicaPosition(a, replicas), replicaPosition(b, replicas)];
  return [pointOnLink(from, to, REPLICA_RADIUS, 0), pointOnLink(to, from, REPLICA_RADIUS, 0)];
}

/**
 * Positions the messages, oldest first. Each is as close to its receiver as it can be without covering a replica,
 * another message or a network link. Each direction uses its own side of the link. A message for which no space is left
 * is omitted.
 */
export function messagePositions(
  inFlight: readonly InFlightMessage[],
  replicas: number,
): Map<InFlightMessage, Point> {
  const centers = Array.from({ length: replicas }, (_, index) => replicaPosition(index + 1, replicas));
  const links = centers.flatMap((a, index) => centers.slice(index + 1).map((b) => [a, b] as const));
  const positions = new Map<InFlightMessage, Point>();
  const isFree = (point: Point): boolean =>
    centers.every((center) => distance(point, center) >= REPLICA_RADIUS + MESSAGE_RADIUS + GAP) &&
    links.every(([a, b]) => distanceToLine(point, a, b) >= MESSAGE_RADIUS) &&
    [...positions.values()].every((other) => distance(point, other) >= 2 * MESSAGE_RADIUS + GAP);
  for (const message of inFlight) {
    const [receiver, sender] = [
      replicaPosition(message.to, replicas),
      replicaPosition(message.from, replicas),
    ];
    for (let along = 0; along < distance(receiver, sender); along += SEARCH_STEP) {
      const point = pointOnLink(receiver, sender, along, MESSAGE_RADIUS + 1);
      if (!isFree(point)) continue;
      positions.set(message, point);
      break;
    }
  }
  return positions;
}

/** The point that is `along` px from `from` toward `to`, and `aside` px to the left of that line. */
function pointOnLink(from: Point, to: Point, along: number, aside: number): Point {
  const length = distance(from, to);
  const [dx, dy] = [(to[0] - from[0]) / length, (to[1] - from[1]) / length];
  return [from[0] + along * dx + aside * dy, from[1] + along * dy - aside * dx];
}

const distance = (a: Point, b: Point): number => Math.hypot(b[0] - a[0], b[1] - a[1]);

function distanceToLine([x, y]: Point, a: Point, b: Point): number {
  return Math.abs((b[0] - a[0]) * (y - a[1]) - (b[1] - a[1]) * (x - a[0])) / distance(a, b);
}
