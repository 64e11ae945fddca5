/** Summarizes the recorded messages between simulated replicas, for display in the web console's Paxos lessons. */
import type { LessonCluster } from './stage.js';

export interface MessageView {
  readonly from: number;
  /** All receivers. `lost` lists those whose copy was lost. */
  readonly to: readonly number[];
  readonly lost: readonly number[];
  /** The receivers that the message has not reached yet. */
  readonly underWay: readonly number[];
  /** The message type, such as `prepare`. */
  readonly message: string;
  readonly ballot: string;
  /** 0 if the message does not concern a single slot. */
  readonly slot: number;
  /** The value being proposed or acknowledged as accepted, or an empty string for none. */
  readonly value: string;
}

/** The message types that lessons show. Heartbeats and the like are omitted. */
const SHOWN_TYPES: ReadonlySet<string> = new Set([
  'prepare',
  'promise',
  'nack',
  'accept',
  'accepted',
  'chosen',
]);
/** A message takes 1 ms. One that has been in flight for longer than this was lost. */
const IN_FLIGHT_MS = 1.5;

/**
 * The messages that were sent or arrived after `sinceMs`. A broadcast is shown as one message. Retransmissions, and
 * messages to replicas that are down, are omitted.
 */
export function messageViews(cluster: LessonCluster, sinceMs: number): MessageView[] {
  const shown = new Map<string, MessageView>();
  for (const {
    type,
    at,
    from,
    to = 0,
    message = '',
    slot = 0,
    ballot = '',
    arrives = null,
  } of cluster.steps) {
    // `at` is the time of sending. `arrives` is the time of arrival, or null if the message has not arrived.
    if (type !== 'message' || !SHOWN_TYPES.has(message) || Math.max(at, arrives ?? 0) <= sinceMs) continue;
    const isReceiverUp = cluster.host(to).isUp;
    if (arrives === null && !isReceiverUp) continue;
    const isInFlight =
      arrives === null && !cluster.blockedLinks.has(`${from}-${to}`) && cluster.nowMs - at < IN_FLIGHT_MS;
    // Copies of one message share this key. The latest copy to a receiver decides whether it counts as lost.
    const messageKey = `${from} ${message} ${ballot} ${slot}`;
    const first = { from: Number(from), to: [], lost: [], underWay: [], message, ballot, slot, value: '' };
    const known = shown.get(messageKey) ?? first;
    const others = (ids: readonly number[]): number[] => ids.filter((id) => id !== to);
    shown.set(messageKey, {
      ...known,
      to: [...others(known.to), to].sort((a, b) => a - b),
      lost: arrives === null && !isInFlight ? [...others(known.lost), to] : others(known.lost),
      underWay: isInFlight ? [...others(known.underWay), to] : others(known.underWay),
    });
  }
  return [...shown.values()];
}

/**
 * Fills in `value` for accept and accepted messages. A value is known only once some disk has it, which can be after
 * the message was sent, so this is called at the end of the lesson.
 */
export function withValues(messages: readonly MessageView[], cluster: LessonCluster): MessageView[] {
  return messages.map((each) =>
    each.message === 'accept' || each.message === 'accepted'
      ? { ...each, value: cluster.disks.proposedAt(each.slot, each.ballot) ?? '' }
      : each,
  );
}
