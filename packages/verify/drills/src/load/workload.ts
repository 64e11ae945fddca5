/**
 * Generates the operations that clients perform during a drill (a fault-injection test). No I/O.
 *
 * Most operations use a few keys shared by all clients, so that they contend. Every value is written only once, so that
 * a read identifies the write it observed. Some writes go to a new key that is never touched again: if such a write was
 * acknowledged, it must be present at the end.
 *
 * The other operations are transfers between the accounts of a bank, whose total never changes; increments of a
 * counter; and scans that sum all accounts, at the current or a past revision.
 */
import type { OperationRequest } from '@kvd/checker';

/** The operations that the linearizability checker covers. */
export type DrillCall = Extract<OperationRequest, { op: 'get' | 'put' | 'delete' | 'scan' }>;

export const SHARED_PREFIX = 'drill/';
export const WRITE_ONCE_PREFIX = 'once/';
const SHARED_KEY_COUNT = 16;
/** The share of each operation. The rest are gets. */
const PUT_SHARE = 0.42;
const WRITE_ONCE_PUT_SHARE = 0.08;
const DELETE_SHARE = 0.06;
const SCAN_SHARE = 0.04;
/** Limit for the keys that are written once, for all clients together. */
const WRITE_ONCE_KEYS_MAX = 20_000;

export const SHARED_KEYS: readonly string[] = Array.from(
  { length: SHARED_KEY_COUNT },
  (_, index) => SHARED_PREFIX + index,
);

/**
 * Chooses the gets, puts, deletes and scans of one client. `client` is its name, `clients` the number of all clients.
 */
export class Workload {
  /** The write-once keys that this client has used, such as `once/c1.7`. */
  readonly writeOnceKeys: string[] = [];
  /** The number of puts so far, which makes each value unique. */
  private written = 0;

  constructor(
    readonly client: string,
    private readonly clients: number,
    private readonly random: () => number,
  ) {}

  next(): DrillCall {
    const key = SHARED_PREFIX + Math.floor(this.random() * SHARED_KEY_COUNT);
    const roll = this.random();
    if (roll < PUT_SHARE + WRITE_ONCE_PUT_SHARE)
      return {
        op: 'put',
        key: roll < PUT_SHARE ? key : (this.nextWriteOnceKey() ?? key),
        value: `${this.client}.${++this.written}`,
      };
    if (roll < PUT_SHARE + WRITE_ONCE_PUT_SHARE + DELETE_SHARE) return { op: 'delete', key };
    if (roll < PUT_SHARE + WRITE_ONCE_PUT_SHARE + DELETE_SHARE + SCAN_SHARE)
      return { op: 'scan', prefix: SHARED_PREFIX };
    return { op: 'get', key };
  }

  private nextWriteOnceKey(): string | undefined {
    const number = this.writeOnceKeys.length + 1;
    if (number > WRITE_ONCE_KEYS_MAX / this.clients) return undefined;
    this.writeOnceKeys.push(`${WRITE_ONCE_PREFIX}${this.client}.${number}`);
    return this.writeOnceKeys.at(-1);
  }
}

export const BANK_PREFIX = 'bank/';
export const COUNTER_KEY = 'counter';
export const INITIAL_BALANCE = 100;
const ACCOUNT_COUNT = 20;
export const BANK_TOTAL = ACCOUNT_COUNT * INITIAL_BALANCE;
const AMOUNT_MAX = 10;

const accountKey = (index: number): string => BANK_PREFIX + String(index + 1).padStart(2, '0');
export const ACCOUNT_KEYS: readonly string[] = Array.from({ length: ACCOUNT_COUNT }, (_, index) =>
  accountKey(index),
);

export interface Transfer {
  readonly op: 'transfer';
  readonly from: string;
  readonly to: string;
  readonly amount: number;
  /**
   * `add`: two atomic adds in one transaction. `compare`: read both balances, then compare-and-swap them.
   */
  readonly how: 'add' | 'compare';
}

/** A transfer, or an increment of the counter. */
export type TxnCall = Transfer | { readonly op: 'add' };
/** An audit scans the accounts as of `revision`, or the current state if it is 0. */
export type DataCall = TxnCall | { readonly op: 'audit'; readonly revision: number };

/** The share of bank and counter operations among all operations. */
const DATA_SHARE = 0.22;
/** The share of each kind among the bank and counter operations. The rest are transfers. */
const AUDIT_SHARE = 0.25;
const INCREMENT_SHARE = 0.25;
const HALF = 0.5;

/**
 * Returns a bank or counter operation, or null if the next operation should come from `Workload` instead. An audit may
 * read at any of `transferRevisions`, the revisions of past transfers.
 */
export function nextDataCall(random: () => number, transferRevisions: readonly number[]): DataCall | null {
  if (random() >= DATA_SHARE) return null;
  const randomIntBelow = (count: number): number => Math.floor(random() * count);
  const roll = random();
  if (roll < AUDIT_SHARE)
    return {
      op: 'audit',
      revision: random() < HALF ? 0 : (transferRevisions[randomIntBelow(transferRevisions.length)] ?? 0),
    };
  if (roll < AUDIT_SHARE + INCREMENT_SHARE) return { op: 'add' };
  const from = randomIntBelow(ACCOUNT_COUNT);
  return {
    op: 'transfer',
    from: accountKey(from),
    // Any account other than `from`.
    to: accountKey((from + 1 + randomIntBelow(ACCOUNT_COUNT - 1)) % ACCOUNT_COUNT),
    amount: 1 + randomIntBelow(AMOUNT_MAX),
    how: random() < HALF ? 'add' : 'compare',
  };
}
