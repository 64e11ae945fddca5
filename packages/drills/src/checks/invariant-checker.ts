/**
 * The invariant checker for transactions and watchers. It replays the cluster's own history (`kv.history`), with all
 * keys and revisions, and checks that the bank and the counter always match the results that clients received, that no
 * operation took two revisions, and that every watcher saw exactly these events.
 */
import type { Operation } from '@kvd/checker';
import type { HistoryRevision } from '@kvd/client';
import {
  ACCOUNT_KEYS,
  ACCOUNT_START,
  BANK_PREFIX,
  BANK_TOTAL,
  COUNTER_KEY,
  OWN_PREFIX,
  SHARED_PREFIX,
} from '../load/workload.js';
import type { AuditResult, Ledger } from './ledger.js';
import { difference, type SeenEvent, seen, EventDigest } from './event-digest.js';

/** The most findings of each kind that are kept. */
const FINDINGS_MAX = 20;

/** A violation, and the part of the data that it concerns. */
export interface Finding {
  readonly about: 'bank' | 'counter' | 'watchers' | 'history';
  readonly text: string;
}

/** A watcher of either kind. */
interface Watcher {
  /** Its human-readable name. */
  readonly name: string;
  readonly sighting: EventDigest;
  /** How often it opened a new stream. Null if its client does not report that. */
  readonly moves: number | null;
  /** Why the watcher ended, or the violation that it detected. */
  readonly failure: string | null;
}

export interface DataReport {
  /** False when the history could not be read to its end. */
  readonly isJudged: boolean;
  /** The last revision of the cluster. */
  readonly revision: number;
  /** Surplus revisions: beyond the first one of an operation, or more than all operations can have taken. */
  readonly repeated: number;
  /** `transfers` counts those that were applied: the acknowledged ones, plus `unknownDone` of the `unknown` ones. */
  readonly bank: Readonly<
    Record<'transfers' | 'conflicts' | 'refused' | 'unknown' | 'unknownDone' | 'audits', number>
  >;
  /**
   * Of the `unknown` additions, `unknownDone` were applied and `open` remained unknown. `value` is the final value of
   * the counter.
   */
  readonly counter: Readonly<Record<'acknowledged' | 'unknown' | 'unknownDone' | 'open' | 'value', number>>;
  readonly watchers: readonly {
    readonly name: string;
    readonly events: number;
    readonly moves: number | null;
  }[];
  readonly findings: readonly Finding[];
}

export class DataInvariantChecker {
  private readonly findings: Finding[] = [];
  private isJudged = false;
  private revision = 0;
  private counter = 0;
  private repeated = 0;
  private readonly sighting = new EventDigest();
  /** A human-readable description of each event in the event digest. */
  private readonly events: string[] = [];
  /** The revision of each operation. */
  private readonly operations = new Map<string, number>();
  private readonly balances = new Map<string, number>();
  private readonly audits = new Map<number, AuditResult[]>();
  /** The number of changes that were not acknowledged to any client. */
  private readonly unexplained = { transfer: 0, add: 0 };
  /** For each revision, its changes to the keys that the linearizability checker covers. */
  private readonly keyRevisions = new Map<number, string>();
  /** For each state of the accounts, the last revision that had it. */
  private readonly balancesUntil = new Map<string, number>();

  constructor(
    private readonly ledger: Ledger,
    private readonly watchers: readonly Watcher[] = [],
  ) {
    for (const text of ledger.findings) this.find('bank', text);
    for (const audit of ledger.audits) {
      const { revision, balances } = audit;
      if (revision > 0) this.audits.set(revision, [...(this.audits.get(revision) ?? []), audit]);
      else if (totalOf(balances) !== BANK_TOTAL || balances.size !== ACCOUNT_KEYS.length)
        this.find(
          'bank',
          `a scan found ${totalOf(balances)} on ${balances.size} accounts, not ${BANK_TOTAL} on ${ACCOUNT_KEYS.length}`,
        );
    }
  }

  /** Replays the next revision of the history. */
  take({ revision, events: reported, operationId, idempotencyKey }: HistoryRevision): void {
    if (revision !== this.revision + 1)
      this.find('history', `after revision ${this.revision} the history has ${revision}`);
    this.revision = revision;
    const operation = operationId ?? (idempotencyKey && `'${idempotencyKey}'`);
    if (operation) this.checkOnce(operation);
    const events = reported.map(seen);
    for (const event of events) {
      this.sighting.add(event);
      this.events.push(`${event.type} ${event.key}`);
    }
    const under = (...prefixes: string[]): SeenEvent[] =>
      events.filter(({ key }) => prefixes.some((prefix) => key.startsWith(prefix)));
    this.move(under(BANK_PREFIX));
    for (const { balances } of this.audits.get(revision) ?? []) {
      const wrong = ACCOUNT_KEYS.find((key) => balances.get(key) !== String(this.balances.get(key)));
      if (wrong !== undefined)
        this.find(
          'bank',
          `a scan at revision ${revision} found ${balances.get(wrong)} on ${wrong}, the history says ${this.balances.get(wrong)}`,
        );
    }
    this.count(under(COUNTER_KEY)[0]?.value);
    const ofKeys = under(SHARED_PREFIX, OWN_PREFIX).map(({ type, key, value }) =>
      changeText(type, key, value),
    );
    if (ofKeys.length > 0) this.keyRevisions.set(revision, ofKeys.join(', '));
    if (this.balances.size > 0) this.balancesUntil.set(textOf(this.balances), revision);
  }

  /** True while a watcher may still receive more of the replayed revisions. */
  get awaitsWatchers(): boolean {
    return this.watchers.some(({ sighting, failure }) => sighting.last < this.revision && failure === null);
  }

  /** Finishes the replay after the last revision. `operations` are those that the linearizability checker covers. */
  finish(operations: readonly Operation[]): void {
    const { books, audits } = this.ledger;
    for (const [op, about, what] of [
      ['transfer', 'bank', 'transfer'],
      ['add', 'counter', 'addition'],
    ] as const) {
      const { done, open } = books[op];
      for (const revision of done.keys())
        if (revision > this.revision)
          this.find(about, `an acknowledged ${what}, revision ${revision}, is lost`);
      const count = this.unexplained[op];
      this.findSurplus(
        count - open,
        about,
        `${count} ${what}s were applied without an acknowledgment, but only ${open} have an unknown outcome`,
      );
    }
    this.compareOperations(operations);
    // A scan at the current revision must see everything that was acknowledged before it began.
    for (const { revision, balances, floor } of audits) {
      const until = this.balancesUntil.get(textOf(balances));
      if (revision > 0 || (until !== undefined && until >= floor)) continue;
      const when =
        until === undefined
          ? 'in a state that never existed'
          : `in a stale state, last valid at revision ${until}`;
      this.find('bank', `a scan that began after revision ${floor} found the accounts ${when}`);
    }
    for (const { name, sighting, failure } of this.watchers)
      for (const found of [
        failure,
        difference(sighting, this.sighting, this.revision, (index) => this.events[index] ?? ''),
      ])
        if (found !== null) this.find('watchers', `${name}: ${found}`);
    this.isJudged = true;
  }

  find(about: Finding['about'], text: string): void {
    if (this.findings.filter((finding) => finding.about === about).length < FINDINGS_MAX)
      this.findings.push({ about, text });
  }

  get report(): DataReport {
    const { isJudged, revision, repeated, findings, counter: value } = this;
    const {
      books: { transfer, add },
      conflicts,
      refused,
      audits,
    } = this.ledger;
    const { done, ...unknowns } = add;
    return {
      isJudged,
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
      counter: { acknowledged: done.size - add.unknownDone, ...unknowns, value },
      watchers: this.watchers.map(({ name, sighting, moves }) => ({
        name,
        events: sighting.revisions.length,
        moves,
      })),
      findings,
    };
  }

  private findSurplus(revisions: number, about: Finding['about'], text: string): void {
    if (revisions <= 0) return;
    this.repeated += revisions;
    this.find(about, text);
  }

  private checkOnce(operation: string): void {
    const first = this.operations.get(operation);
    if (first === undefined) this.operations.set(operation, this.revision);
    else
      this.findSurplus(
        1,
        'history',
        `operation ${operation} was applied twice, in revisions ${first} and ${this.revision}`,
      );
  }

  /** Replays and checks the revision's changes to the accounts. */
  private move(events: readonly SeenEvent[]): void {
    const { revision, balances } = this;
    const reported = this.ledger.books.transfer.done.get(revision);
    if (events.length === 0) {
      if (reported !== undefined)
        this.find('bank', `the transfer that took revision ${revision} is not in the history`);
      return;
    }
    const changes = new Map(events.map(({ key, value }) => [key, Number(value) - (balances.get(key) ?? 0)]));
    for (const { key, value } of events) balances.set(key, Number(value));
    const total = totalOf(balances);
    if (total !== BANK_TOTAL)
      this.find('bank', `after revision ${revision} the accounts hold ${total}, not ${BANK_TOTAL}`);
    if (reported === undefined) {
      const isOpening = [...changes.values()].every((change) => change === ACCOUNT_START);
      if (!isOpening) this.unexplained.transfer += 1;
      return;
    }
    const { from, to, amount } = reported;
    if (changes.size === 2 && changes.get(from) === -amount && changes.get(to) === amount) return;
    const done = [...changes].map((change) => change.join(' ')).join(', ');
    this.find(
      'bank',
      `the transfer that took revision ${revision} did ${done}; the request was ${from} ${-amount}, ${to} ${amount}`,
    );
  }

  /** Replays and checks the value that the revision gave the counter, if any. */
  private count(value: string | undefined): void {
    const { revision, counter: before } = this;
    const reported = this.ledger.books.add.done.get(revision);
    if (value === undefined) {
      if (reported !== undefined)
        this.find('counter', `the addition that took revision ${revision} is not in the history`);
      return;
    }
    if (reported === undefined) this.unexplained.add += 1;
    else if (reported.sum !== undefined && reported.sum !== value)
      this.find(
        'counter',
        `an addition returned ${reported.sum}, the history has ${value} at revision ${revision}`,
      );
    this.counter = Number(value);
    if (this.counter !== before + 1)
      this.find('counter', `revision ${revision} took the counter from ${before} to ${value}`);
  }

  /**
   * Checks that the history contains the puts and deletes that were acknowledged to clients, and no more revisions than
   * there were operations. A surplus means that a rejected operation was applied, or that one was applied twice.
   */
  private compareOperations(operations: readonly Operation[]): void {
    const changes = operations
      .filter((each) => each.op === 'put' || each.op === 'delete')
      .filter((each) => each.outcome !== 'fail' && (each.op === 'put' || each.deleted !== 0));
    const took = this.keyRevisions.size;
    this.findSurplus(
      took - changes.length,
      'history',
      `puts and deletes took ${took} revisions, but only ${changes.length} can have taken one`,
    );
    for (const change of changes) {
      const { op, key, revision } = change;
      if (revision === undefined) continue;
      const requested = changeText(op, key, op === 'put' ? change.value : '');
      const found = this.keyRevisions.get(revision) ?? 'nothing';
      if (found !== requested)
        this.find('history', `'${requested}' took revision ${revision}, where the history has '${found}'`);
    }
  }
}

function changeText(type: 'put' | 'delete', key: string, value: string): string {
  return type === 'put' ? `put ${key} ${value}` : `delete ${key}`;
}

function totalOf(balances: ReadonlyMap<string, unknown>): number {
  return [...balances.values()].reduce((sum: number, balance) => sum + Number(balance), 0);
}

function textOf(balances: ReadonlyMap<string, unknown>): string {
  return ACCOUNT_KEYS.map((key) => balances.get(key)).join(' ');
}
