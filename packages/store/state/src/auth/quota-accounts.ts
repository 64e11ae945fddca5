/**
 * Storage quotas: tracks the keys and bytes that each token uses, and enforces its quota (AUTH.md, "Quotas"). A token
 * (kvd's user account) has one quota account, a counter of keys and bytes, for each of its writable key ranges that it
 * has written to. A key's record holds the account number of its last writer. A token's usage is the sum of the
 * accounts whose ranges it may still write to. A `Principal` is a token with its current permissions, and an
 * `owner` is the string that identifies a token.
 *
 * For example, a token that has written below `a/` and `b/` has two accounts. If it loses its permission on `b/`, only
 * the account for `a/` stays *active*: the keys that the token can no longer delete do not count against its quota.
 *
 * Rule: an account holds the totals of the live records that refer to it. An account number is never reused.
 * Why it holds: every change to a key goes through `count()` with the old and the new record (key-space.ts), and the
 *   totals are part of the replicated state. They are therefore identical on every replica and after a restart.
 */
import {
  bin,
  type Decoded,
  encodeAs,
  KEY_BYTES_MAX,
  OWNER_BYTES_MAX,
  type Principal,
  RANGE_END_BYTES_MAX,
  REASON_TEXTS,
  record,
  str,
  supports,
  type TokenStorageUsage,
  uint,
} from '@kvd/store-protocol';
import { decodeRecord } from '@kvd/storage';
import { isWorkerWrittenKey } from '../queue/job-changes.js';
import { type KeyRecordChange, accountOf, type KvRecord, valueLengthOf } from '../kv/kv-record.js';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import { DeleteSet } from '../kv/delete-set.js';

const ACCOUNT = record('account', {
  number: uint('number'),
  owner: str('owner', OWNER_BYTES_MAX),
  from: bin('from', KEY_BYTES_MAX),
  to: bin('to', RANGE_END_BYTES_MAX),
  keys: uint('keys'),
  bytes: uint('bytes'),
});
type Account = Omit<Decoded<typeof ACCOUNT>, keyof TokenStorageUsage> & { keys: number; bytes: number };

/** The record with the empty name holds the most recently allocated account number. */
const LAST_ACCOUNT_NUMBER = uint('last account');
/** Queue workers may use this multiple of a quota, because they have to write in order to drain a queue. */
const WORKER_QUOTA_FACTOR = 2;
const QUOTA_UNITS = ['keys', 'bytes'] as const;
const NO_USAGE: TokenStorageUsage = { keys: 0, bytes: 0 };

export class QuotaAccounts {
  /** What a token's erasure records add to its usage. The erasure table counts them. */
  erasureUsageOf: (owner: string) => TokenStorageUsage = () => NO_USAGE;
  private readonly byNumber = new Map<number, Account>();
  private readonly byOwner = new Map<string, readonly Account[]>();
  /**
   * Caches the accounts whose ranges a token may still write to. A token gets a new principal object whenever its
   * permissions change.
   */
  private readonly activeAccounts = new WeakMap<Principal, Account[]>();
  private readonly changed = new Set<Account>();
  private lastNumber = 0;

  /** @param write stores a record under a name, or deletes the record if the body is null */
  constructor(private readonly write: (name: string, body: Uint8Array | null) => void) {}

  get isEmpty(): boolean {
    return this.byNumber.size === 0;
  }

  /**
   * Returns the account number for a key that the token writes, or 0 if there is no token or it has no write permission
   * for the key.
   */
  accountNumberFor(principal: Principal | null, key: Uint8Array): number {
    const range = principal?.writable.rangeContaining(key);
    if (principal === null || range === undefined) return 0;
    const accounts = this.activeAccountsOf(principal);
    const known = accounts.find(
      ({ from, to }) => Buffer.compare(from, range.from) === 0 && Buffer.compare(to, range.to) === 0,
    );
    if (known !== undefined) return known.number;
    this.allocateThrough(this.lastNumber + 1);
    const account = this.addToIndex({
      ...range,
      number: this.lastNumber,
      owner: principal.owner,
      keys: 0,
      bytes: 0,
    });
    accounts.push(account);
    this.changed.add(account);
    return account.number;
  }

  /** Returns an empty string if the account does not exist or its token no longer does. */
  ownerOf(number: number): string {
    return this.byNumber.get(number)?.owner ?? '';
  }

  /** Adds a key's record to its account (sign 1) or subtracts it (sign -1). */
  count(key: string, kvRecord: KvRecord | null, sign: 1 | -1): void {
    const account = kvRecord === null ? undefined : this.byNumber.get(accountOf(kvRecord));
    if (account === undefined) return;
    add(account, key, kvRecord as KvRecord, sign);
    this.changed.add(account);
  }

  /** Writes the modified accounts. Must be called after the commands of each log slot. */
  writeChanged(): void {
    if (this.changed.size === 0) return;
    for (const account of this.changed) this.write(String(account.number), encodeAs(ACCOUNT, account));
    this.changed.clear();
  }

  usedBy(principal: Principal): TokenStorageUsage {
    const used = { ...this.erasureUsageOf(principal.owner) };
    for (const { keys, bytes } of this.activeAccountsOf(principal)) {
      used.keys += keys;
      used.bytes += bytes;
    }
    return used;
  }

  /**
   * Returns an error if these changes would exceed the token's quota, otherwise null. Changes that do not increase its
   * keys or bytes are never rejected.
   *
   * @param erasureRecord what an erasure adds. Its changes are all deletions, so it gets the allowance of workers, and a
   *   token that has filled its quota can still erase.
   */
  checkQuota(
    principal: Principal,
    changes: readonly (KeyRecordChange | DeleteSet)[],
    clusterVersion: number,
    erasureRecord = NO_USAGE,
  ): ErrorResult | null {
    const { maxKeys, maxBytes } = principal.quota;
    if (maxKeys === 0 && maxBytes === 0) return null;
    if (supports(clusterVersion, 'job-life-cycle') && isStartReport(changes)) return null;
    const growth = this.growthOf(principal, changes);
    const used = this.usedBy(principal);
    const quotaFactor = isWorkerWrite(changes, clusterVersion) ? WORKER_QUOTA_FACTOR : 1;
    for (const unit of QUOTA_UNITS) {
      // A limit of 0 means unlimited.
      const max = unit === 'keys' ? maxKeys : maxBytes;
      const increase = growth[unit] + erasureRecord[unit];
      const exceedsQuota = max !== 0 && increase > 0 && used[unit] + increase > max * quotaFactor;
      if (!exceedsQuota) continue;
      const records = this.erasureUsageOf(principal.owner).keys;
      return errorResult(
        'KVD_FORBIDDEN',
        `${REASON_TEXTS['quota-exceeded']}: the token ${principal.name} has ${used[unit]} ${unit}, this adds ${increase}, and --max-${unit} is ${max}. ` +
          'Nothing was changed. Delete keys, or let an admin raise the quota' +
          (records === 0 ? '' : ` or remove the token's ${records} erasure records`),
      );
    }
    return null;
  }

  /** What the changes would add to the token's usage; negative if they reduce it. A DeleteSet is a bulk deletion. */
  private growthOf(
    principal: Principal,
    changes: readonly (KeyRecordChange | DeleteSet)[],
  ): TokenStorageUsage {
    const accounts = new Set(this.activeAccountsOf(principal).map(({ number }) => number));
    const growth = { keys: 0, bytes: 0 };
    const countRecord = (key: string, kvRecord: KvRecord | null, sign: 1 | -1): void => {
      if (kvRecord !== null && accounts.has(accountOf(kvRecord))) add(growth, key, kvRecord, sign);
    };
    for (const change of changes) {
      if (change instanceof DeleteSet)
        for (const [i, key] of change.keys.entries()) countRecord(key, change.recordAt(i), -1);
      else {
        countRecord(change.key, change.before, -1);
        countRecord(change.key, change.after, 1);
      }
    }
    return growth;
  }

  /** Deletes the accounts of a token that no longer exists. From now on, its keys count against no quota. */
  close(owner: string): void {
    for (const account of this.ownedBy(owner)) {
      this.byNumber.delete(account.number);
      this.changed.delete(account);
      this.write(String(account.number), null);
    }
    this.byOwner.delete(owner);
  }

  /** Loads one record. @throws StoreError damaged */
  load(name: string, unprefixedKey: Buffer, body: Buffer): void {
    if (name === '') this.lastNumber = decodeRecord(unprefixedKey, body, LAST_ACCOUNT_NUMBER);
    else this.addToIndex(decodeRecord(unprefixedKey, body, ACCOUNT));
  }

  /**
   * Resets all accounts to zero, when salvaging a damaged state. Returns a function to call for each surviving key,
   * which counts the key again. Account numbers found in those keys are marked as used, even if the account was lost.
   */
  startRecount(): (key: string, kvRecord: KvRecord) => void {
    for (const account of this.byNumber.values())
      this.changed.add(Object.assign(account, { keys: 0, bytes: 0 }));
    const highest = [...this.byNumber.keys()].reduce((a, b) => Math.max(a, b), this.lastNumber);
    if (highest > 0) this.allocateThrough(highest);
    return (key, kvRecord) => {
      if (accountOf(kvRecord) > this.lastNumber) this.allocateThrough(accountOf(kvRecord));
      this.count(key, kvRecord, 1);
    };
  }

  /** Records that all account numbers up to `last` are taken. */
  private allocateThrough(last: number): void {
    this.lastNumber = last;
    this.write('', encodeAs(LAST_ACCOUNT_NUMBER, last));
  }

  /** Copies the range, which may be a view into a large buffer. */
  private addToIndex({ from, to, ...rest }: Account): Account {
    const account = { ...rest, from: Uint8Array.from(from), to: Uint8Array.from(to) };
    this.byNumber.set(account.number, account);
    this.byOwner.set(account.owner, [...this.ownedBy(account.owner), account]);
    return account;
  }

  private ownedBy(owner: string): readonly Account[] {
    return this.byOwner.get(owner) ?? [];
  }

  private activeAccountsOf(principal: Principal): Account[] {
    const known = this.activeAccounts.get(principal);
    if (known !== undefined) return known;
    const accounts = this.ownedBy(principal.owner).filter((each) => principal.writable.overlaps(each));
    this.activeAccounts.set(principal, accounts);
    return accounts;
  }
}

/** True if every change is a deletion, or writes a key that queue workers write while they process jobs. */
function isWorkerWrite(changes: readonly (KeyRecordChange | DeleteSet)[], clusterVersion: number): boolean {
  return changes.every(
    (change) =>
      change instanceof DeleteSet || change.after === null || isWorkerWrittenKey(change.key, clusterVersion),
  );
}

/**
 * True if the only change replaces a worker's start report with one of the same size. The replica writes that key too
 * (rule J7), which charges it to no token, so the worker's next report would count as a new key.
 */
function isStartReport(changes: readonly (KeyRecordChange | DeleteSet)[]): boolean {
  const [change] = changes;
  if (changes.length !== 1 || change === undefined || change instanceof DeleteSet) return false;
  const { key, before, after } = change;
  const isSameSize = before !== null && after !== null && valueLengthOf(before) === valueLengthOf(after);
  return isSameSize && /^kvd\/queue\/[^/]+\/started\//.test(key);
}

function add(sums: { keys: number; bytes: number }, key: string, kvRecord: KvRecord, sign: 1 | -1): void {
  sums.keys += sign;
  sums.bytes += sign * (key.length + valueLengthOf(kvRecord));
}
