/**
 * Checks transactions and watchers at the end of a drill (a fault-injection test on a real cluster).
 *
 * During the drill, clients transfer money between the accounts of a "bank", so its total must never change. They also
 * increment a counter key ("additions"), and scan all accounts ("audits"); see load/workload.ts. The ledger holds the
 * results that the clients received (ledger.ts). An outcome is unknown (indeterminate) if the client got no definite
 * answer. An event digest is a compact record of a sequence of watch events, for comparing two such sequences.
 *
 * The checker replays the cluster's own history (`kv.history`): call `replay()` for each revision, then `finish()`, and
 * read `report`. It checks that the bank and the counter always match the ledger, that no operation was applied in two
 * revisions, and that every watcher saw exactly the events of the history.
 */
import type { Operation } from '@kvd/checker';
import type { HistoryRevision } from '@kvd/client';
import {
  ACCOUNT_KEYS,
  INITIAL_BALANCE,
  BANK_PREFIX,
  BANK_TOTAL,
  COUNTER_KEY,
  WRITE_ONCE_PREFIX,
  SHARED_PREFIX,
} from '../load/workload.js';
import type { AuditResult, Ledger } from './ledger.js';
import { firstDifference, type ObservedEvent, seen as toObservedEvent, EventDigest } from './event-digest.js';

/** The most findings of each kind that are kept. */
const FINDINGS_MAX = 20;

/** A violation, and the part of the data that it concerns. */
export interface DataFinding {
  readonly subject: 'bank' | 'counter' | 'watchers' | 'history';
  readonly text: string;
}

/** A `StreamWatcher` or a `ClientWatcher` (load/watchers.ts). */
interface Watcher {
  /** Its human-readable name. */
  readonly name: string;
  /** The events that it received. */
  readonly digest: EventDigest;
  /** How often it opened a new stream. Null if its client does not report that. */
  readonly moves: number | null;
  /** Why the watcher ended, or the violation that it detected. */
  readonly failure: string | null;
}

export interface DataReport {
  /** False when the history could not be read to its end. */
  readonly isChecked: boolean;
  /** The last revision of the cluster. */
  readonly revision: number;
  /**
   * The number of revisions that indicate an operation applied twice: a second revision of one operation, or more
   * revisions than all operations can account for.
   */
  readonly repeated: number;
  /**
   * `transfers`: applied, whether acknowledged or not. `conflicts`: did nothing because a compare failed. `refused`:
   * failed and were definitely not applied. `unknown`: got no definite answer; `unknownDone` of these turned out to be
   * applied. `audits`: successful scans.
   */
  readonly bank: Readonly<
    Record<'transfers' | 'conflicts' | 'refused' | 'unknown' | 'unknownDone' | 'audits', number>
  >;
  /**
   * `unknown` additions got no definite answer. Of these, `unknownDone` turned out to be applied, and `open` could not
   * be resolved. `value` is the final value of the counter.
   */
  readonly counter: Readonly<Record<'acknowledged' | 'unknown' | 'unknownDone' | 'open' | 'value', number>>;
  readonly watchers: readonly {
    readonly name: string;
    readonly events: number;
    readonly moves: number | null;
  }[];
  readonly findings: readonly DataFinding[];
}

export class DataInvariantChecker {
  private readonly findings: DataFinding[] = [];
  private isChecked = false;
  /** The revision that was replayed last. `counter` and `balances` are the values at that revision. */
  private revision = 0;
  private counter = 0;
  private repeated = 0;
  /** The events of the history, with which those of each watcher are compared. */
  private readonly digest = new EventDigest();
  /** A human-readable description of each event in the event digest. */
  private readonly events: string[] = [];
  /** The revision that applied each operation, by operation id or idempotency key. */
  private readonly operations = new Map<string, number>();
  private readonly balances = new Map<string, number>();
  /** The audits that read at a past revision, by that revision. */
  private readonly audits = new Map<number, AuditResult[]>();
  /** The number of transfers and additions that are in the history, but not recorded as applied in the ledger. */
  private readonly unacknowledged = { transfer: 0, add: 0 };
  /**
   * For each revision, its plain puts and deletes as text, such as `put drill/3 c1.7`. Bank and counter are left out.
   */
  private readonly keyChangesByRevision = new Map<number, string>();
  /**
   * For each combination of balances, as formatted by `balancesText`, the last revision at which the accounts had it.
   */
  private readonly lastRevisionOfBalances = new Map<string, number>();

  constructor(
    private readonly ledger: Ledger,
    private readonly watchers: readonly Watcher[] = [],
  ) {
    for (const text of ledger.findings) this.addFinding('bank', text);
    for (const audit of ledger.audits) {
      const { revision, balances } = audit;
      // An audit of the current state has revision 0. Only its total can be checked before the replay.
      if (revision > 0) this.audits.set(revision, [...(this.audits.get(revision) ?? []), audit]);
      else if (totalOf(balances) !== BANK_TOTAL || balances.size !== ACCOUNT_KEYS.length)
        this.addFinding(
          'bank',
          `a scan found ${totalOf(balances)} on ${balances.size} accounts, not ${BANK_TOTAL} on ${ACCOUNT_KEYS.length}`,
        );
    }
  }

  /** Replays the next revision of the history. */
  replay({ revision, events: historyEvents, operationId, idempotencyKey }: HistoryRevision): void {
    if (revision !== this.revision + 1)
      this.addFinding('history', `after revision ${this.revision} the history has ${revision}`);
    this.revision = revision;
    const operation = operationId ?? (idempotencyKey && `'${idempotencyKey}'`);
    if (operation) this.checkAppliedOnce(operation);
    const events = historyEvents.map(toObservedEvent);
    for (const event of events) {
      this.digest.add(event);
      this.events.push(`${event.type} ${event.key}`);
    }
    const eventsUnder = (...prefixes: string[]): ObservedEvent[] =>
      events.filter(({ key }) => prefixes.some((prefix) => key.startsWith(prefix)));
    this.checkTransfer(eventsUnder(BANK_PREFIX));
    this.checkAuditsAt(revision);
    this.checkCounter(eventsUnder(COUNTER_KEY)[0]?.value);
    const keyChanges = eventsUnder(SHARED_PREFIX, WRITE_ONCE_PREFIX).map(({ type, key, value }) =>
      changeText(type, key, value),
    );
    if (keyChanges.length > 0) this.keyChangesByRevision.set(revision, keyChanges.join(', '));
    if (this.balances.size > 0) this.lastRevisionOfBalances.set(balancesText(this.balances), revision);
  }

  /** True while a watcher may still receive more of the replayed revisions. */
  get awaitsWatchers(): boolean {
    return this.watchers.some(
      ({ digest, failure }) => digest.lastRevision < this.revision && failure === null,
    );
  }

  /**
   * Runs the final checks after the last revision. `operations` are the clients' plain gets, puts, deletes and scans.
   */
  finish(operations: readonly Operation[]): void {
    this.compareTransactionCounts();
    this.compareOperations(operations);
    this.checkCurrentAudits();
    this.checkWatchers();
    this.isChecked = true;
  }

  /** Checks that no acknowledged transfer or addition is lost, and that no more were applied than can be explained. */
  private compareTransactionCounts(): void {
    const { tallies } = this.ledger;
    for (const { op, subject, noun } of [
      { op: 'transfer', subject: 'bank', noun: 'transfer' },
      { op: 'add', subject: 'counter', noun: 'addition' },
    ] as const) {
      // `applied` holds the transactions that are known to be applied, by revision.
      const { done: applied, open: unresolvedCount } = tallies[op];
      for (const revision of applied.keys())
        if (revision > this.revision)
          this.addFinding(subject, `an acknowledged ${noun}, revision ${revision}, is lost`);
      const unacknowledgedCount = this.unacknowledged[op];
      this.reportSurplus(
        unacknowledgedCount - unresolvedCount,
        subject,
        `${unacknowledgedCount} ${noun}s were applied without an acknowledgment, but only ${unresolvedCount} have an unknown outcome`,
      );
    }
  }

  /**
   * An audit of the current state must see everything that was acknowledged before it began, that is, up to revision
   * `minRevision`.
   */
  private checkCurrentAudits(): void {
    for (const { revision, balances, floor: minRevision } of this.ledger.audits) {
      // Audits at a past revision were checked during the replay.
      if (revision > 0) continue;
      const lastValidRevision = this.lastRevisionOfBalances.get(balancesText(balances));
      if (lastValidRevision !== undefined && lastValidRevision >= minRevision) continue;
      const when =
        lastValidRevision === undefined
          ? 'in a state that never existed'
          : `in a stale state, last valid at revision ${lastValidRevision}`;
      this.addFinding('bank', `a scan that began after revision ${minRevision} found the accounts ${when}`);
    }
  }

  /** Checks that every watcher received exactly the events of the history. */
  private checkWatchers(): void {
    const describeEvent = (index: number): string => this.events[index] ?? '';
    for (const { name, digest, failure } of this.watchers) {
      const difference = firstDifference(digest, this.digest, this.revision, describeEvent);
      for (const violation of [failure, difference])
        if (violation !== null) this.addFinding('watchers', `${name}: ${violation}`);
    }
  }

  addFinding(subject: DataFinding['subject'], text: string): void {
    if (this.findings.filter((finding) => finding.subject === subject).length < FINDINGS_MAX)
      this.findings.push({ subject, text });
  }

  get report(): DataReport {
    const { isChecked, revision, repeated, findings, counter: value } = this;
    const {
      tallies: { transfer, add },
      conflicts,
      refused,
      audits,
    } = this.ledger;
    const { done: appliedAdditions, ...unknownCounts } = add;
    return {
      isChecked,
      revision,
      repeated,
      bank: {
        transfers: transfer.done.size,
        conflicts,
        refused,
        unknown: transfer.unknown,
        unknownDone: transfer.unknownDone,
        audits: audits.length,
      },
      counter: { acknowledged: appliedAdditions.size - add.unknownDone, ...unknownCounts, value },
      watchers: this.watchers.map(({ name, digest, moves }) => ({
        name,
        events: digest.revisions.length,
        moves,
      })),
      findings,
    };
  }

  /** Reports a violation if `revisions`, a number of revisions that no operation accounts for, is positive. */
  private reportSurplus(revisions: number, subject: DataFinding['subject'], text: string): void {
    if (revisions <= 0) return;
    this.repeated += revisions;
    this.addFinding(subject, text);
  }

  private checkAppliedOnce(operation: string): void {
    const firstRevision = this.operations.get(operation);
    if (firstRevision === undefined) this.operations.set(operation, this.revision);
    else
      this.reportSurplus(
        1,
        'history',
        `operation ${operation} was applied twice, in revisions ${firstRevision} and ${this.revision}`,
      );
  }

  /** Compares the audits that read at this revision, which has just been replayed, with the replayed balances. */
  private checkAuditsAt(revision: number): void {
    for (const { balances } of this.audits.get(revision) ?? []) {
      const wrongAccount = ACCOUNT_KEYS.find((key) => balances.get(key) !== String(this.balances.get(key)));
      if (wrongAccount !== undefined)
        this.addFinding(
          'bank',
          `a scan at revision ${revision} found ${balances.get(wrongAccount)} on ${wrongAccount}, the history says ${this.balances.get(wrongAccount)}`,
        );
    }
  }

  /** Replays and checks the revision's changes to the accounts. */
  private checkTransfer(events: readonly ObservedEvent[]): void {
    const { revision, balances } = this;
    const ledgerTransfer = this.ledger.tallies.transfer.done.get(revision);
    if (events.length === 0) {
      if (ledgerTransfer !== undefined)
        this.addFinding('bank', `the transfer that took revision ${revision} is not in the history`);
      return;
    }
    const deltas = new Map(events.map(({ key, value }) => [key, Number(value) - (balances.get(key) ?? 0)]));
    for (const { key, value } of events) balances.set(key, Number(value));
    const total = totalOf(balances);
    if (total !== BANK_TOTAL)
      this.addFinding('bank', `after revision ${revision} the accounts hold ${total}, not ${BANK_TOTAL}`);
    if (ledgerTransfer === undefined) {
      // The transaction that creates the accounts is not in the ledger.
      const createsAccounts = [...deltas.values()].every((delta) => delta === INITIAL_BALANCE);
      if (!createsAccounts) this.unacknowledged.transfer += 1;
      return;
    }
    const { from, to, amount } = ledgerTransfer;
    if (deltas.size === 2 && deltas.get(from) === -amount && deltas.get(to) === amount) return;
    const appliedChanges = [...deltas].map((change) => change.join(' ')).join(', ');
    this.addFinding(
      'bank',
      `the transfer that took revision ${revision} did ${appliedChanges}; the request was ${from} ${-amount}, ${to} ${amount}`,
    );
  }

  /** Replays and checks the value that the revision gave the counter, if any. */
  private checkCounter(value: string | undefined): void {
    const { revision, counter: counterBefore } = this;
    const ledgerAddition = this.ledger.tallies.add.done.get(revision);
    if (value === undefined) {
      if (ledgerAddition !== undefined)
        this.addFinding('counter', `the addition that took revision ${revision} is not in the history`);
      return;
    }
    if (ledgerAddition === undefined) this.unacknowledged.add += 1;
    else if (ledgerAddition.sum !== undefined && ledgerAddition.sum !== value)
      this.addFinding(
        'counter',
        `an addition returned ${ledgerAddition.sum}, the history has ${value} at revision ${revision}`,
      );
    this.counter = Number(value);
    if (this.counter !== counterBefore + 1)
      this.addFinding('counter', `revision ${revision} took the counter from ${counterBefore} to ${value}`);
  }

  /**
   * Checks that the history contains the puts and deletes that were acknowledged to clients, and no more revisions than
   * there were operations. A surplus means that a rejected operation was applied, or that one was applied twice.
   */
  private compareOperations(operations: readonly Operation[]): void {
    // Keep the writes that may have created a revision: not those that failed, nor deletes that found no key.
    const writes = operations
      .filter((each) => each.op === 'put' || each.op === 'delete')
      .filter((each) => each.outcome !== 'fail' && (each.op === 'put' || each.deleted !== 0));
    const revisionCount = this.keyChangesByRevision.size;
    this.reportSurplus(
      revisionCount - writes.length,
      'history',
      `puts and deletes took ${revisionCount} revisions, but only ${writes.length} can have taken one`,
    );
    for (const write of writes) {
      const { op, key, revision } = write;
      if (revision === undefined) continue;
      const requested = changeText(op, key, op === 'put' ? write.value : '');
      const inHistory = this.keyChangesByRevision.get(revision) ?? 'nothing';
      if (inHistory !== requested)
        this.addFinding(
          'history',
          `'${requested}' took revision ${revision}, where the history has '${inHistory}'`,
        );
    }
  }
}

function changeText(type: 'put' | 'delete', key: string, value: string): string {
  return type === 'put' ? `put ${key} ${value}` : `delete ${key}`;
}

function totalOf(balances: ReadonlyMap<string, unknown>): number {
  return [...balances.values()].reduce((sum: number, balance) => sum + Number(balance), 0);
}

function balancesText(balances: ReadonlyMap<string, unknown>): string {
  return ACCOUNT_KEYS.map((key) => balances.get(key)).join(' ');
}
