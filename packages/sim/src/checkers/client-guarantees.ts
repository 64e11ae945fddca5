/**
 * The invariant checker for the data model's guarantees to clients: no lease expires early, a lock has one holder at a
 * time, a counter counts each increment exactly once, bank transfers create no money, and the reported outcome of an
 * operation never changes. It tracks what the clients have observed, and consults the reference model for what the log
 * did.
 */
import { type Command, type CommandResult, encodeCommand, type Response } from '@kvd/protocol';
import { crc32 } from 'node:zlib';
import type { ReferenceModel } from '../reference/reference.js';
import { safety } from './violation.js';
import { ACCOUNTS, counterAt, FUNDS } from '../workload/keys.js';
import { checkRead, type CheckedRead, showResult } from './responses.js';

/** Reports whether applying the log produced this result for a command. */
export interface LogResults {
  hasProduced(command: Uint8Array, result: CommandResult): boolean;
}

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
  private readonly acquired: { readonly lock: string; readonly token: number }[] = [];
  private readonly fencedWrites: {
    readonly lock: string;
    readonly token: number;
    readonly revision: number;
  }[] = [];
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

  checkRead(request: CheckedRead, response: Response, minRevision: number): void {
    checkRead(this.reference, request, response, minRevision);
    if ('revision' in response) this.onRevisionSeen(response.revision);
  }

  // Outcomes of operations

  /** Records the outcome that a client received for this command. */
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
   * Checks that a lease did not expire early. Cluster time advances no faster than the fastest clock, apart from one
   * tick for each new leader.
   */
  onLeaseExpired(lease: number): void {
    const acknowledgedLease = this.leases.get(lease);
    if (acknowledgedLease === undefined) return;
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
      const later = this.acquired.find(
        (other) => other.lock === lock && other.token > token && other.token < revision,
      );
      if (later !== undefined)
        throw safety(
          'fencing',
          `a write with token ${token} of ${lock} got revision ${revision}, after token ${later.token} had acquired the lock`,
        );
    }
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
