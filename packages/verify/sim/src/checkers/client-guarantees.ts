/**
 * The simulator's invariant checker for guarantees to clients. Simulated clients report what they observe, and it
 * checks:
 * - No lease expires early.
 * - A lock has one holder at a time.
 * - A counter counts each increment exactly once.
 * - Transfers between the accounts of the bank workload leave the total unchanged.
 * - Once the cluster has told a client that a write was applied, or never will be, that outcome does not change.
 *
 * The reference model is an independent implementation of the data model, which applies the same log as the replicas. A
 * failed check throws `safety(name of the check, message)`.
 */
import { type Command, type CommandResult, encodeCommand, type Response } from '@kvd/store-protocol';
import { crc32 } from 'node:zlib';
import type { ReferenceModel } from '../reference/reference.js';
import { safety } from './violation.js';
import { ACCOUNTS, counterAt, FUNDS } from '../workload/keys.js';
import { checkRead, type CheckedRead, type ClockWindow, showResult } from './responses.js';

/** Reports whether applying the log produced this result for a command. */
export interface LogResults {
  hasProduced(command: Uint8Array, result: CommandResult): boolean;
}

/** How many increments were acknowledged (`ok`), and how many may or may not have been applied (`unknown`). */
interface IncrementCounts {
  ok: number;
  unknown: number;
}

interface AcknowledgedLease {
  readonly ttlMs: number;
  /** The send time of the last acknowledged keep-alive. */
  sentMs: number;
}

interface ReportedOutcome {
  readonly name: string;
  status: 'applied' | 'never';
}

/** The clock against which lease expiry is checked. */
export interface LeaseClock {
  nowMs(): number;
  /** The rate of the fastest replica's clock, where 1 is accurate. */
  readonly fastestClockRate: number;
  readonly tickMs: number;
  /** The number of times a replica has become leader since `atMs`. */
  leadersSince(atMs: number): number;
}

export class GuaranteeChecker {
  /** The highest revision that any client has seen. */
  highestSeenRevision = 0;
  private readonly leases = new Map<number, AcknowledgedLease>();
  private readonly counters = new Map<string, IncrementCounts>();
  /** Every lock acquisition. `token` is its fencing token, which is a revision. */
  private readonly acquired: { readonly lock: string; readonly token: number }[] = [];
  /** The successful writes that were conditional on holding a lock with this fencing token. */
  private readonly fencedWrites: {
    readonly lock: string;
    readonly token: number;
    readonly revision: number;
  }[] = [];
  /** By the CRC-32 of the encoded command. */
  private readonly reportedOutcomes = new Map<number, ReportedOutcome>();

  constructor(
    readonly reference: ReferenceModel,
    private readonly log: LogResults,
    private readonly time: LeaseClock,
  ) {}

  onRevisionSeen(revision: number): void {
    this.highestSeenRevision = Math.max(this.highestSeenRevision, revision);
  }

  /** Checks the response to a mutation. Called for every such response. */
  checkResult(command: Uint8Array, response: Response): void {
    if (response.type === 'error') return;
    if (response.type !== 'result' || !this.log.hasProduced(command, response.result))
      throw safety(
        'answers',
        `a mutation returned ${describe(response)}, which applying the log never produced`,
      );
    const reported = this.reportedOutcomes.get(crc32(command));
    const wasApplied = response.result.type !== 'error';
    if (reported?.status === 'never' && wasApplied)
      throw safety(
        'outcome',
        `${reported.name} was reported as never applied, but returned ${describe(response)}`,
      );
  }

  checkRead(request: CheckedRead, response: Response, minRevision: number, clock: ClockWindow): void {
    checkRead(this.reference, request, response, minRevision, clock);
    if ('revision' in response) this.onRevisionSeen(response.revision);
  }

  // Outcomes of operations

  /** Records the answer to a client that asked whether this command was applied. `name` is used in messages. */
  onOutcomeReported(command: Command, name: string, status: ReportedOutcome['status']): void {
    const key = crc32(encodeCommand(command));
    const before = this.reportedOutcomes.get(key);
    if (before !== undefined && before.status !== status)
      throw safety('outcome', `${name} was ${before.status}, and now ${status}`);
    this.reportedOutcomes.set(key, { name, status });
  }

  // Leases

  onLeaseGranted(lease: number, ttlMs: number, sentMs: number): void {
    this.leases.set(lease, { ttlMs, sentMs });
  }

  onLeaseKeptAlive(lease: number, sentMs: number): void {
    const acknowledgedLease = this.leases.get(lease);
    if (acknowledgedLease !== undefined)
      acknowledgedLease.sentMs = Math.max(acknowledgedLease.sentMs, sentMs);
  }

  /**
   * Checks that a lease did not expire early. Leases expire by cluster time, a replicated clock that the leader
   * advances on each timer tick. It runs no faster than the fastest replica's clock, apart from one tick for each new
   * leader.
   */
  onLeaseExpired(lease: number, ttlMs: number): void {
    const acknowledgedLease = this.leases.get(lease);
    // With another TTL, this is a later lease with the same id, whose grant was never acknowledged.
    if (acknowledgedLease?.ttlMs !== ttlMs) return;
    const { time } = this;
    const elapsedMs = time.nowMs() - acknowledgedLease.sentMs;
    const slackMs = time.tickMs * (2 + time.leadersSince(acknowledgedLease.sentMs));
    if (elapsedMs * time.fastestClockRate + slackMs < acknowledgedLease.ttlMs)
      throw safety(
        'lease',
        `lease ${lease} of ${acknowledgedLease.ttlMs} ms expired ${elapsedMs.toFixed(1)} ms after its last keep-alive was sent`,
      );
  }

  // Locks

  onLockAcquired(lock: string, token: number): void {
    this.acquired.push({ lock, token });
  }

  onFencedWrite(lock: string, token: number, revision: number): void {
    this.fencedWrites.push({ lock, token, revision });
  }

  // Counters

  /** Records a completed increment. Failed and rejected increments do not count. */
  onIncrement(counter: string, outcome: string): void {
    const counts = this.countsOf(counter);
    if (outcome === 'ok' || outcome === 'unknown') counts[outcome] += 1;
  }

  /** Records that a client resolved an increment whose outcome was unknown. */
  onIncrementResolved(counter: string, applied: boolean): void {
    this.countsOf(counter).unknown -= 1;
    if (applied) this.onIncrement(counter, 'ok');
  }

  private countsOf(counter: string): IncrementCounts {
    const counts = this.counters.get(counter) ?? { ok: 0, unknown: 0 };
    this.counters.set(counter, counts);
    return counts;
  }

  // The bank

  /** Checks balances that were read at one revision. The list is empty before the accounts are created. */
  checkBalances(balances: readonly number[], revision: number): void {
    const sum = balances.reduce((total, balance) => total + balance, 0);
    if (balances.length === 0 || (balances.length === ACCOUNTS && sum === ACCOUNTS * FUNDS)) return;
    throw safety(
      'bank',
      `at revision ${revision} the balances ${balances.join(' + ')} do not add up to ${ACCOUNTS * FUNDS}`,
    );
  }

  /** Checks locks and counters at the end of the run. */
  checkAtEnd(): void {
    for (const { lock, token, revision } of this.fencedWrites) {
      // Tokens are revisions, so this finds another holder that acquired the lock before the write took effect.
      const later = this.acquired.find(
        (other) => other.lock === lock && other.token > token && other.token < revision,
      );
      if (later !== undefined)
        throw safety(
          'fencing',
          `a write with token ${token} of ${lock} got revision ${revision}, after token ${later.token} had acquired the lock`,
        );
    }
    // The workload uses two counters.
    for (const index of [0, 1]) this.checkCounter(counterAt(index));
  }

  private checkCounter(counter: string): void {
    const { ok: acknowledged, unknown } = this.countsOf(counter);
    const count = Number(this.reference.versions.get(counter)?.value ?? 0);
    if (count >= acknowledged && count <= acknowledged + unknown) return;
    throw safety(
      'counter',
      `${counter} is ${count}; ${acknowledged} increments were acknowledged, and ${unknown} have an unknown outcome`,
    );
  }
}

function describe(response: Response): string {
  return response.type === 'result' ? showResult(response.result) : response.type;
}
