/**
 * Deliberately faulty variants of `PaxosNode` (the "core"), from which core-bugs.ts and member-bugs.ts build planted
 * bugs: defects that the simulator's invariant checkers must detect (mutation testing).
 *
 * As in etcd/raft, the core takes inputs with `step()`, and returns its messages and disk writes with `takeReady()`.
 * Most faulty variants replace one of its decision functions (`Rules` of @kvd/paxos). The others alter its inputs or
 * outputs.
 */
import {
  type ConfigurationSequence,
  type ConfirmedRead,
  formatBallot,
  type Identity,
  type PaxosInput,
  type Message,
  type NodeOptions,
  PaxosNode,
  type Ready,
  type RecoveredLog,
  type Rules,
  type Slot,
  type Value,
} from '@kvd/paxos';
import type { ReplicaOverrides } from '../overrides.js';

/** Makes all replicas follow these rules instead of the correct ones. */
export function withRules(rules: Partial<Rules>): ReplicaOverrides {
  return { core: (options, log) => new PaxosNode({ ...options, rules }, log) };
}

export function withCore(BrokenCore: typeof PaxosNode): ReplicaOverrides {
  return { core: (options, log) => new BrokenCore(options, log) };
}

/** `patch` replaces methods of the sequence of configurations that the core uses. */
export function withConfigurations(
  patch: (configurations: ConfigurationSequence) => void,
  rules: Partial<Rules> = {},
): ReplicaOverrides {
  return {
    core: (options, log) => {
      const core = new PaxosNode({ ...options, rules }, log);
      patch(core.configurations);
      return core;
    },
  };
}

/** Transforms each input before the core receives it. */
export function withMappedInput(change: (input: PaxosInput) => PaxosInput): ReplicaOverrides {
  return withCore(
    class extends PaxosNode {
      override step(input: PaxosInput): void {
        super.step(change(input));
      }
    },
  );
}

/** Leaves the last entry out of each promise. */
export class EntryOmittingCore extends PaxosNode {
  override takeReady(): Ready | null {
    const ready = super.takeReady();
    if (ready === null) return null;
    const sendAfterPersist = ready.sendAfterPersist.map(({ to, message }) => ({
      to,
      message: message.type === 'promise' ? { ...message, accepted: message.accepted.slice(0, -1) } : message,
    }));
    return { ...ready, sendAfterPersist };
  }
}

/** Treats any replica that has a member's id as that member, regardless of its incarnation (its disk). */
export class IncarnationBlindCore extends PaxosNode {
  constructor(options: NodeOptions, log: RecoveredLog) {
    super(options, log);
    const { configurations } = this;
    const isVoterFrom = configurations.isVoterFrom.bind(configurations);
    configurations.isVoterFrom = (slot, identity) => isVoterFrom(slot, this.memberWithSameId(identity));
  }

  override step(input: PaxosInput): void {
    super.step(
      input.type === 'message' || input.type === 'write-number-heard'
        ? { ...input, from: this.memberWithSameId(input.from) }
        : input,
    );
  }

  private memberWithSameId(identity: Identity): Identity {
    const members = this.configurations.latest?.configuration.members ?? [];
    const member = members.find(({ replicaId }) => replicaId === identity.replicaId);
    return member ? { replicaId: member.replicaId, incarnation: member.incarnation } : identity;
  }
}

/** Counts a repeated vote as the vote of a member that has not voted. */
export class DoubleCountingCore extends PaxosNode {
  /** The votes counted so far, as "ballot slot incarnation". */
  private readonly counted = new Set<string>();
  /**
   * The last write number from each peer. A forged vote repeats it, because a lower write number would look like
   * a disk that was rolled back.
   */
  private readonly lastWriteNumbers = new Map<string, number>();

  override step(input: PaxosInput): void {
    super.step(input);
    if (input.type !== 'message') return;
    const { from, writeNumber, message } = input;
    this.lastWriteNumbers.set(from.incarnation, writeNumber);
    if (message.type !== 'accepted') return;
    for (const slot of message.slots) {
      const voteOf = ({ incarnation }: Identity): string =>
        `${formatBallot(message.ballot)} ${slot} ${incarnation}`;
      if (this.counted.has(voteOf(from))) {
        const members = this.configurations.latest?.configuration.members ?? [];
        const other = members.find((member) => !this.counted.has(voteOf(member)));
        if (other === undefined) continue;
        this.counted.add(voteOf(other));
        const lastWriteNumber = this.lastWriteNumbers.get(other.incarnation) ?? 0;
        super.step({
          ...input,
          from: other,
          writeNumber: lastWriteNumber,
          message: { ...message, slots: [slot] },
        });
      }
      this.counted.add(voteOf(from));
    }
  }
}

/** Never sends the no-ops that fill the gaps below a value that phase 1 found. */
export class GapLeavingCore extends PaxosNode {
  /** The slots of new proposals. Any other value that the leader sends, except a no-op, was found in phase 1. */
  private readonly clientSlots = new Set<Slot>();
  private readonly gaps = new Set<string>();

  override propose(value: Value): Slot {
    const slot = super.propose(value);
    this.clientSlots.add(slot);
    return slot;
  }

  override takeReady(): Ready | null {
    const ready = super.takeReady();
    if (ready === null) return null;
    const accepts = ready.send.flatMap(({ message }) => (message.type === 'accept' ? [message] : []));
    const found = accepts.filter(({ slot, value }) => value.type !== 'noop' && !this.clientSlots.has(slot));
    const lastFound = Math.max(0, ...found.map(({ slot }) => slot));
    for (const { ballot, slot, value } of accepts)
      if (value.type === 'noop' && slot < lastFound) this.gaps.add(`${formatBallot(ballot)} ${slot}`);
    const isSent = (message: Message): boolean =>
      message.type !== 'accept' || !this.gaps.has(`${formatBallot(message.ballot)} ${message.slot}`);
    return { ...ready, send: ready.send.filter(({ message }) => isSent(message)) };
  }
}

const EMPTY_READY: Ready = {
  persist: null,
  send: [],
  sendAfterPersist: [],
  chosen: [],
  fetches: [],
  confirmedReads: [],
  refusedReads: [],
  snapshotFrom: null,
};

/** A leader that has finished recovery serves reads without confirming with a quorum that it leads (no ReadIndex). */
export class UnconfirmedReadCore extends PaxosNode {
  private unconfirmed: ConfirmedRead[] = [];

  override step(input: PaxosInput): void {
    if (input.type === 'read' && this.isEstablished)
      this.unconfirmed.push({ token: input.token, slot: this.chosenThrough });
    else super.step(input);
  }

  override get hasReady(): boolean {
    return this.unconfirmed.length > 0 || super.hasReady;
  }

  override takeReady(): Ready | null {
    const ready = super.takeReady();
    const { unconfirmed } = this;
    if (unconfirmed.length === 0) return ready;
    this.unconfirmed = [];
    const { confirmedReads, ...rest } = ready ?? EMPTY_READY;
    return { ...rest, confirmedReads: [...confirmedReads, ...unconfirmed] };
  }
}
