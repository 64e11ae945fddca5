/**
 * Applies the groups of commands from each process once, and in the order in which they were submitted. A session is
 * one opening of the log, which numbers its groups.
 *
 * Rule: a group is applied only if no later group of its session was, and the group that it must follow was.
 * Why safe: a group follows the latest earlier one that its process still waits for. So a session passes over only
 *   groups that were given up, whose callers were told that the outcome is unknown.
 *
 * Rule: an idle session is forgotten. A group of an unknown session is refused unless its stamp is more recent than that.
 * Why safe: the stamp is the cluster time of a state in which its sender saw that the group had not been applied. If it
 *   was applied since, its session is still known. So "at most once" depends on no machine's clock.
 */
import { type ClusterMs, TIMEOUT_MS_MAX } from '@kvd/protocol';
import type { Group } from '../wire.js';

/** Groups without a stamp rely on this being longer than a process resends them. Cluster time never runs fast. */
export const SESSION_IDLE_MS = 2 * TIMEOUT_MS_MAX;

export function newSessionId(random: () => number): string {
  return Array.from({ length: 32 }, () => Math.floor(random() * 16).toString(16)).join('');
}

export interface Session {
  readonly session: string;
  /** The last group that was applied, and when. */
  readonly sequence: number;
  readonly usedMs: ClusterMs;
}

export class Sessions {
  private readonly byId = new Map<string, Session>();

  get all(): Session[] {
    return [...this.byId.values()];
  }

  lastSequenceOf(session: string): number {
    return this.byId.get(session)?.sequence ?? 0;
  }

  add(session: Session): void {
    this.byId.set(session.session, session);
  }

  /** An `early` group may be sent again. */
  admit(group: Group, nowMs: ClusterMs, idleMs: number): 'new' | 'duplicate' | 'early' {
    const { session, sequence, after } = group;
    const last = this.lastSequenceOf(session);
    if (sequence <= last) return 'duplicate';
    if (after > last) return 'early';
    if (last === 0 && group.type === 'stamped-group' && nowMs - group.seenMs > idleMs) return 'early';
    if (last === 0) this.expire(nowMs, idleMs);
    this.add({ session, sequence, usedMs: nowMs });
    return 'new';
  }

  private expire(nowMs: ClusterMs, idleMs: number): void {
    for (const { session, usedMs } of this.byId.values())
      if (nowMs - usedMs > idleMs) this.byId.delete(session);
  }
}
