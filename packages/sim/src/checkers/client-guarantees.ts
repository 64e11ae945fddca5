/**
 * The invariant checker for the data model's guarantees to clients: no lease expires early, a lock has one holder at a
 * time, a counter counts each increment exactly once, bank transfers create no money, and the reported outcome of an
 * operation never changes. It tracks what the clients have observed, and consults the reference model for what the log
 * did.
 */
import { type Command, type CommandResult, encodeCommand, type Response } from '@kvd/protocol';
import { crc32 } from 'node:zlib';
import type { Reference } from '../reference/reference.js';
import { safety } from './violation.js';
import { ACCOUNTS, counterAt, FUNDS } from '../workload/keys.js';
import { checkRead, type Read, showResult } from './responses.js';

/** Reports whether applying the log produced this result for a command. */
export interface LogResults {
  gave(command: Uint8Array, result: CommandResult): boolean;
}

interface Tally {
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
  readonly fastest: number;
  readonly tickMs: number;
  /** The number of times a replica has become leader since `atMs`. */
  leadersSince(atMs: number): number;
}

export class Ledger {
  /** The highest revision that any client has seen. */
  floor = 0;
  private readonly leases = new Map<number, AcknowledgedLease>();
  private readonly counters = new Map<string, Tally>();
  private readonly acquired: { readonly lock: string; readonly token: number }[] = [];
  private readonly guarded: { readonly lock: string; readonly token: number; readonly revision: number }[] =
    [];
  private readonly reportedOutcomes = new Map<number, ReportedOutcome>();

  constructor(
    readonly reference: Reference,
    private readonly log: LogResults,
    private readonly time: LeaseClock,
  ) {}

  saw(revision: number): void {
    this.floor = Math.max(this.floor, revision);
  }

  /** Checks the response to a mutation. Called for every such response. */
  judgeResult(command: Uint8Array, response: Response): void {
    if (response.type === 'error') return;
    if (response.type !== 'result' || !this.log.gave(command, response.result))
      throw safety(
        'answers',
        `a mutation returned ${describe(response)}, which applying the log never produced`,
      );
    const fate = this.reportedOutcomes.get(crc32(command));
    const wasDone = response.result.type !== 'error';
    if (fate?.status === 'never' && wasDone)
      throw safety(
        'outcome',
        `${fate.name} was reported as never applied, but returned ${describe(response)}`,
      );
  }

  judgeRead(request: Read, response: Response, floor: number): void {
    checkRead(this.reference, request, response, floor);
    if ('revision' in response) this.saw(response.revision);
  }

  // Outcomes of operations

  /** Records the outcome that a client received for this command. */
  fateOf(command: Command, name: string, status: ReportedOutcome['status']): void {
    const key = crc32(encodeCommand(command));
    const before = this.reportedOutcomes.get(key);
    if (before !== undefined && before.status !== status)
      throw safety('outcome', `${name} was ${before.status}, and now ${status}`);
    this.reportedOutcomes.set(key, { name, status });
  }

  // Leases

  granted(lease: number, ttlMs: number, sentMs: number): void {
    this.leases.set(lease, { ttlMs, sentMs });
  }

  keptAlive(lease: number, sentMs: number): void {
    const acknowledgedLease = this.leases.get(lease);
    if (acknowledgedLease !== undefined)
      acknowledgedLease.sentMs = Math.max(acknowledgedLease.sentMs, sentMs);
  }

  /**
   * Checks that a lease did not expire early. Cluster time advances no faster than the fastest clock, apart from one
   * tick for each new leader.
   */
  onExpired(lease: number): void {
    const acknowledgedLease = this.leases.get(lease);
    if (acknowledgedLease === undefined) return;
    const { time } = this;
    const passedMs = time.nowMs() - acknowledgedLease.sentMs;
    const slackMs = time.tickMs * (2 + time.leadersSince(acknowledgedLease.sentMs));
    if (passedMs * time.fastest + slackMs < acknowledgedLease.ttlMs)
      throw safety(
        'lease',
        `lease ${lease} of ${acknowledgedLease.ttlMs} ms expired ${passedMs.toFixed(1)} ms after its last keep-alive was sent`,
      );
  }

  // Locks

  tookLock(lock: string, token: number): void {
    this.acquired.push({ lock, token });
  }

  wroteGuarded(lock: string, token: number, revision: number): void {
    this.guarded.push({ lock, token, revision });
  }

  // Counters

  /** Records a completed increment. Failed and rejected increments do not count. */
  counted(counter: string, outcome: string): void {
    const tally = this.tallyOf(counter);
    if (outcome === 'ok' || outcome === 'unknown') tally[outcome] += 1;
  }

  /** Records that a client resolved an increment whose outcome was unknown. */
  recounted(counter: string, applied: boolean): void {
    this.tallyOf(counter).unknown -= 1;
    if (applied) this.counted(counter, 'ok');
  }

  private tallyOf(counter: string): Tally {
    const tally = this.counters.get(counter) ?? { ok: 0, unknown: 0 };
    this.counters.set(counter, tally);
    return tally;
  }

  // The bank

  judgeBank(balances: readonly number[], revision: number): void {
    const sum = balances.reduce((total, balance) => total + balance, 0);
    if (balances.length === 0 || (balances.length === ACCOUNTS && sum === ACCOUNTS * FUNDS)) return;
    throw safety(
      'bank',
      `at revision ${revision} the balances ${balances.join(' + ')} do not add up to ${ACCOUNTS * FUNDS}`,
    );
  }

  /** Checks locks and counters at the end of the run. */
  judge(): void {
    for (const { lock, token, revision } of this.guarded) {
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
    const { ok: acknowledged, unknown } = this.tallyOf(counter);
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
