/**
 * The states of a replica with regard to the application's machine. The log calls its service in all of them.
 *
 *     running    the machine is in use (machine-service.ts)
 *     witness    there is no machine
 *     released   the machine has failed or the replica is stopping, so it is never called again. Both others end here
 */
import type { Divergence } from '@kvd/log-core';
import type { Identity, Member } from '@kvd/paxos';
import type { Message } from './wire.js';

export interface MachineMode {
  /** True if the leader must not propose the application's commands now. */
  readonly holdsCommands: boolean;
  /** True if a command or a read has no outcome yet. */
  readonly hasPendingCalls: boolean;
  /** True if the application waits for each slot, so that a follower applies it at once. */
  readonly awaitsSlots: boolean;
  /** See LeaderTerm. */
  readonly term: number;
  readonly pendingCommands: number;
  /** Why a newer version of the machine is not in effect yet, or ''. */
  readonly pendingUpgrade: string;
  newestVersionOf(member: Pick<Member, 'incarnation' | 'role'>): number | null;
  onTick(): void;
  resumeQueuedWork(): void;
  onApplied(): void;
  onStateReplaced(): void;
  onDiverged(divergence: Divergence): void;
  onPeerMessage(from: Identity, message: Message): void;
  scrub(afterSlot: number, done: (isFinished: boolean) => void): void;
}

export interface WithoutMachine extends MachineMode {
  readonly type: 'witness' | 'released';
}

const ignore = (): void => undefined;

export const withoutMachine = (type: WithoutMachine['type']): WithoutMachine => ({
  type,
  holdsCommands: true,
  hasPendingCalls: false,
  awaitsSlots: false,
  term: 0,
  pendingCommands: 0,
  pendingUpgrade: '',
  newestVersionOf: () => null,
  onTick: ignore,
  resumeQueuedWork: ignore,
  onApplied: ignore,
  onStateReplaced: ignore,
  onDiverged: ignore,
  onPeerMessage: ignore,
  scrub: (_afterSlot, done) => done(true),
});
