/**
 * Decides whether another journal or queue may be created. The limit protects memory, so it counts what is always held
 * there: queues that are in use, and journals with a retention policy. It is shared among owners (auth tokens).
 *
 * In clusters without capability `reusable-names`, it counts every name that was ever used.
 */
import { JOURNALS_MAX, REASON_TEXTS, supports, UsageByOwner } from '@kvd/store-protocol';
import { errorResult, type ErrorResult } from '../apply/batches.js';
import { isWithinSharedLimit, type QuotaOwner } from '../auth/quota-owner.js';
import { QUEUES_PREFIX } from '../queue/queue-keys.js';
import { type Journal, keepsAll } from './journal-records.js';

// These messages are replicated, so they must never change.
const TOO_MANY_NAMES = errorResult('KVD_OVERLOADED', `there are ${JOURNALS_MAX} journals and queues`);
const TOO_MANY_IN_USE = errorResult(
  'KVD_OVERLOADED',
  `there are ${JOURNALS_MAX} queues and journal retention policies: delete a queue, or remove a policy`,
);

/** True for the key prefix of a queue. */
export function isQueuePrefix(prefix: string): boolean {
  return prefix.startsWith(QUEUES_PREFIX) && prefix !== QUEUES_PREFIX;
}

class NameCount {
  total = 0;
  readonly byOwner = new UsageByOwner();

  add(owner: string, count: number): void {
    this.total += count;
    this.byOwner.add(owner, count);
  }

  hasRoomFor(quotaOwner: QuotaOwner, pending: number): boolean {
    const owned = this.byOwner.get(quotaOwner.owner);
    return isWithinSharedLimit(quotaOwner, owned + pending, this.total + pending, JOURNALS_MAX);
  }
}

export class NameLimits {
  /** The cluster version of the slot being applied. */
  clusterVersion = 0;
  readonly all = new NameCount();
  readonly inUse = new NameCount();

  get areNamesReusable(): boolean {
    return supports(this.clusterVersion, 'reusable-names');
  }

  /** Counts a record that was added to the table (1) or removed from it (-1). */
  count({ prefix, owner, retention }: Journal, sign: 1 | -1): void {
    this.all.add(owner, sign);
    if (isQueuePrefix(prefix) || !keepsAll(retention)) this.inUse.add(owner, sign);
  }

  /** Returns the reason why the name cannot be created, or null. `pending` names precede it in the same command. */
  checkNewName(prefix: string, quotaOwner: QuotaOwner, pending = 0): ErrorResult | null {
    if (!this.areNamesReusable) return this.all.hasRoomFor(quotaOwner, pending) ? null : TOO_MANY_NAMES;
    if (isQueuePrefix(prefix)) return this.inUse.hasRoomFor(quotaOwner, pending) ? null : TOO_MANY_IN_USE;
    // A journal's record outlives its keys, so a storage quota has to bound the number of records too.
    const { maxKeys = 0, maxBytes = 0 } = quotaOwner.quota ?? {};
    if (maxKeys === 0 && maxBytes === 0) return null;
    const namesMax = Math.max(JOURNALS_MAX, maxKeys);
    if (this.all.byOwner.get(quotaOwner.owner) + pending < namesMax) return null;
    return errorResult(
      'KVD_FORBIDDEN',
      `${REASON_TEXTS['quota-exceeded']}: this token has ${namesMax} journals and queues. Let an admin raise --max-keys above that`,
    );
  }

  /** Returns the reason why a journal that has no retention policy cannot get one, or null. */
  checkNewPolicy(quotaOwner: QuotaOwner): ErrorResult | null {
    return !this.areNamesReusable || this.inUse.hasRoomFor(quotaOwner, 0) ? null : TOO_MANY_IN_USE;
  }
}
