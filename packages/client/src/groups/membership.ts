/**
 * One who is in a group: a key with a lease that is kept alive.
 *
 * Rule: the key is there as long as the member's process lives and reaches the cluster, and it is gone after ttlMs
 *   otherwise.
 * Why it holds: the key belongs to the lease, which ends by itself. A member that finds its lease lost or its key
 *   deleted, as after a pause, enters again under the same id and with another lease. A late write with the old lease
 *   is refused, or takes the key away with that lease, which the member notices, too.
 * The tests that catch a violation: groups.test.ts, whose members are killed and paused, and membership.test.ts.
 */
import { checkOptions, ERRORS, KvdError, type TxnOperation } from '@kvd/protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Bytes } from '../bytes.js';
import type { Lease } from '../lease.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import { GOODBYE_MS, type Parts } from '../ownership/ownership.js';
import { op } from '../txn.js';

const PAUSE_MS = 250;
const GOODBYE = { timeoutMs: GOODBYE_MS };

export interface MembershipPlace {
  readonly id: string;
  readonly key: string;
  readonly value: Bytes;
  readonly ttlMs: number;
  /** Operations to do in the same transaction, each time the member enters. */
  readonly beside?: readonly TxnOperation[];
  /** Called after each entry, with its revision. The member is in when this resolves. */
  readonly onEntered?: (revision: number, options: OperationOptions) => Promise<void>;
}

/** This client's place in a group. It lasts until leave(), or until the client is closed. */
export class Membership {
  /** Names this member in members(). It stays the same when the member enters again. */
  readonly id: string;
  /**
   * Fires when the member cannot enter again: it lost the right to, another cluster took the place of this one, or the
   * client was closed. Its reason is the KvdError.
   */
  readonly signal: AbortSignal;
  private readonly lost = new AbortController();
  /** Fires when the member has left. */
  private readonly left = new AbortController();
  /** The leases that the key may have, the latest at the end. */
  private leases: readonly Lease[] = [];
  private readonly keep: () => void;

  private constructor(
    private readonly parts: Parts,
    private readonly place: MembershipPlace,
  ) {
    this.id = place.id;
    this.signal = this.lost.signal;
    this.keep = parts.belongings.add(async () => {
      this.end(new KvdError('KVD_CLOSED', 'the client was closed'));
      const ended = this.endLeases(GOODBYE);
      // Without a client, leave() can do no more.
      this.leases = [];
      await ended.catch(() => undefined);
    });
  }

  /** @internal Resolves when the member is in. */
  static async enter(parts: Parts, place: MembershipPlace, options: MutationOptions): Promise<Membership> {
    const member = new Membership(parts, place);
    try {
      const revision = await member.enterOnce(options);
      void member.stay(revision);
      return member;
    } catch (error) {
      member.left.abort();
      member.keep();
      throw error;
    }
  }

  /** Leaves the group. If that fails it can be called again; in any case the key is gone after ttlMs. */
  async leave(options?: MutationOptions): Promise<void> {
    checkOptions(options);
    this.left.abort();
    this.keep();
    await this.endLeases(options);
  }

  /** Takes a lease and writes the key. Resolves with the revision that did. */
  private async enterOnce(options: MutationOptions): Promise<number> {
    const { key, value, ttlMs, beside = [] } = this.place;
    const lease = await this.parts.leases.grant({ ...options, ttlMs, keepAlive: true });
    // From now on leave() ends this lease. So if the key is under way, it is deleted or refused.
    this.leases = [...this.leases, lease];
    try {
      if (this.left.signal.aborted) throw new KvdError('KVD_CLOSED', 'left before it was in');
      const put = op.put(key, value, { lease: lease.id });
      const parts = { compares: [], success: [put, ...beside], failure: [] };
      const { revision } = await this.parts.writes.transact(parts, options);
      this.leases = [lease];
      await this.place.onEntered?.(revision, options);
      return revision;
    } catch (error) {
      void this.endLeases(GOODBYE).catch(() => undefined);
      throw error;
    }
  }

  /** Deletes the key, whichever of the leases it has. */
  private async endLeases(options: MutationOptions | undefined): Promise<void> {
    const end = async (lease: Lease): Promise<void> => {
      lease.stopKeepAlive();
      try {
        await lease.revoke(options);
      } catch (error) {
        if (!(error instanceof KvdError && error.code === 'KVD_LEASE_NOT_FOUND')) throw error;
      }
      this.leases = this.leases.filter((each) => each !== lease);
    };
    await Promise.all(this.leases.map(end));
  }

  /** Enters again whenever the key is gone. */
  private async stay(entered: number): Promise<void> {
    const { signal } = this.left;
    let revision = entered;
    while (!signal.aborted) {
      await this.untilGone(revision);
      if (signal.aborted) return;
      void this.endLeases(GOODBYE).catch(() => undefined);
      revision = await this.enterAgain();
    }
  }

  /** Resolves when the lease is lost, the key was deleted, or the member has left. */
  private async untilGone(revision: number): Promise<void> {
    const { parts, place } = this;
    const lease = this.leases.at(-1);
    if (lease === undefined) return;
    const signal = AbortSignal.any([lease.signal, this.left.signal]);
    if (signal.aborted) return;
    try {
      for await (const event of parts.watch({ key: place.key, fromRevision: revision + 1, signal }))
        if (event.type === 'delete') return;
    } catch {
      // Compacted, or worse. To enter again is right in any case, or tells why it is not possible.
      await sleep(PAUSE_MS, undefined, { signal }).catch(() => undefined);
    }
  }

  private async enterAgain(): Promise<number> {
    const { signal } = this.left;
    while (!signal.aborted) {
      try {
        return await this.enterOnce({});
      } catch (error) {
        const mayPass =
          error instanceof KvdError &&
          (ERRORS[error.code].retry || /^KVD_(LEASE_NOT_FOUND|SESSION_EXPIRED|FENCED)$/.test(error.code));
        if (!mayPass) this.end(error as KvdError);
        await sleep(PAUSE_MS, undefined, { signal }).catch(() => undefined);
      }
    }
    return 0;
  }

  private end(error: KvdError): void {
    if (this.left.signal.aborted) return;
    this.left.abort();
    this.keep();
    this.lost.abort(error);
  }
}
