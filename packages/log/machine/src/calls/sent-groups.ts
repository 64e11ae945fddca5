/**
 * The groups that this process has sent, until they are applied here or given up. The state passes it the outcome of each
 * of their commands. So results never cross the network, and a caller finds its command in the local state.
 */
import { decodeAs, release } from '@kvd/protocol';
import { detached, errorOf, MISSING, type Outcome } from '@kvd/protocol/machine';
import type { Metadata } from '../metadata/metadata.js';
import { type OutcomeListener, outcomeOfRetry } from '../state/slot-applier.js';
import { commandCodec, type Group } from '../wire.js';
import type { EncodedGroup, Submission } from './group-queue.js';

export interface SentGroup {
  readonly sequence: number;
  encoded: EncodedGroup;
  readonly valueBytes: number;
  /** `chosen`: the leader has applied it, and this replica will. */
  phase: 'unsent' | 'sent' | 'chosen';
}

export const EMPTY_GROUP: EncodedGroup = { submissions: [], bytes: new Uint8Array(0) };

export class SentGroups {
  /** The number and size of the commands in all groups. */
  commands = 0;
  valueBytes = 0;
  /** Commands that were applied, but whose outcome this replica does not have. The submitter asks the peers for it. */
  readonly withoutOutcome: Submission[] = [];
  /** The outcomes of the machine's open transaction. They are never delivered if that fails. */
  readonly held: { readonly submission: Submission; readonly outcome: Outcome }[] = [];
  private isHolding = false;
  private readonly bySequence = new Map<number, SentGroup>();
  private lastSequence = 0;

  /** @param session identifies this opening of the log (sessions.ts) */
  constructor(readonly session: string) {}

  get size(): number {
    return this.bySequence.size;
  }

  /** In the order of their sequence numbers. */
  get all(): Iterable<SentGroup> {
    return this.bySequence.values();
  }

  add(encoded: EncodedGroup, valueBytes: number): SentGroup {
    this.lastSequence += 1;
    const group: SentGroup = { sequence: this.lastSequence, encoded, valueBytes, phase: 'unsent' };
    this.bySequence.set(group.sequence, group);
    this.commands += encoded.submissions.length;
    this.valueBytes += valueBytes;
    return group;
  }

  remove(group: SentGroup): void {
    if (!this.bySequence.delete(group.sequence)) return;
    this.commands -= group.encoded.submissions.length;
    this.valueBytes -= group.valueBytes;
    release(group.encoded.bytes);
    // The group stays reachable for a while, which would promote all its commands to the heap's old generation.
    group.encoded = EMPTY_GROUP;
  }

  /** Called when a group is about to be applied. Returns null unless this process waits for it. */
  listenerOf({ session, sequence }: Group): OutcomeListener | null {
    const group = session === this.session ? this.bySequence.get(sequence) : undefined;
    if (group === undefined) return null;
    const { submissions } = group.encoded;
    return (position, outcome) => {
      this.settle(submissions[position] as Submission, outcome);
      if (position === submissions.length - 1) this.remove(group);
    };
  }

  /** Delivers the outcomes of a transaction once it has returned. */
  holdingOutcomes(transaction: () => void): void {
    this.isHolding = true;
    transaction();
    this.isHolding = false;
    for (const { submission, outcome } of this.held.splice(0)) this.deliver(submission, outcome);
  }

  /** Settles the commands that a snapshot has covered, or may have covered if it has forgotten this session. */
  onStateReplaced({ sessions, ids }: Metadata, mayBeForgotten: boolean): void {
    for (const group of this.all) {
      const isCovered = group.sequence <= sessions.lastSequenceOf(this.session);
      if (!isCovered && !mayBeForgotten) return;
      const { submissions, bytes } = group.encoded;
      for (const submission of submissions) {
        const record = ids.get(submission.id);
        if (record !== null) {
          const command = decodeAs(commandCodec, bytes.subarray(submission.start, submission.end), 'command');
          this.settle(submission, outcomeOfRetry(command, record));
        } else if (isCovered) this.settle(submission, MISSING);
        else submission.giveUp('KVD_UNAVAILABLE', 'this replica was out of touch for too long');
      }
      this.remove(group);
    }
  }

  private settle(submission: Submission, outcome: Outcome): void {
    if (submission.isSettled) return;
    if (this.isHolding) this.held.push({ submission, outcome: detached(outcome) });
    else this.deliver(submission, detached(outcome));
  }

  private deliver(submission: Submission, outcome: Outcome): void {
    if (outcome.type === 'returned') submission.resolve(outcome.value);
    else if (outcome.type === 'failed') submission.reject(errorOf(outcome));
    else this.withoutOutcome.push(submission);
  }
}
