/**
 * Applies the groups of commands from each process once, and in the order in which they were submitted. A session is
 * one opening of the log, which numbers its groups.
 *
 * Rule: a group is applied only if no later group of its session was, and the group that it must follow was.
 * Why safe: a group follows the latest earlier one that its process still waits for. So a session passes over only
 *   groups that were given up, whose callers were told that the outcome is unknown.
 */
import { type ClusterMs, TIMEOUT_MS_MAX } from '@kvd/protocol/base';
import type { Group } from '../wire.js';

/** Longer than a process resends a group. Cluster time never runs fast. */
const IDLE_MS_MAX = 2 * TIMEOUT_MS_MAX;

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

  admit({ session, sequence, after }: Group, nowMs: ClusterMs): 'new' | 'duplicate' | 'early' {
    const last = this.lastSequenceOf(session);
    if (sequence <= last) return 'duplicate';
    if (after > last) return 'early';
    if (last === 0) this.expire(nowMs);
    this.add({ session, sequence, usedMs: nowMs });
    return 'new';
  }

  private expire(nowMs: ClusterMs): void {
    for (const { session, usedMs } of this.byId.values())
      if (nowMs - usedMs > IDLE_MS_MAX) this.byId.delete(session);
  }
}
