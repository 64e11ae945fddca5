/**
 * The leader's queue of commands that wait for a batch. Batches take them from the tokens in round-robin order, and skip a
 * token that has used more than its share (fair-scheduler.ts).
 */
import type { WriteScheduler } from '@kvd/log-core';
import { UsageByOwner } from '@kvd/store-protocol';
import type { KvRequest } from '../requests/kv-request.js';
import type { FairScheduler } from './fair-scheduler.js';
import { RoundRobinQueue } from './round-robin-queue.js';

export class FairWriteQueue implements WriteScheduler {
  private readonly queue = new RoundRobinQueue<KvRequest>();
  private readonly bytesByToken = new UsageByOwner();

  constructor(private readonly scheduler: FairScheduler) {}

  push(pending: KvRequest): void {
    this.queue.add(pending.token, pending);
    this.bytesByToken.add(pending.token, bytesOf(pending));
  }

  peek(): KvRequest | undefined {
    const { queue, scheduler } = this;
    return scheduler.isActive && !queue.skipBlocked(scheduler.mayPropose) ? undefined : queue.peek();
  }

  shift(): KvRequest | undefined {
    const pending = this.queue.take();
    if (pending !== undefined) this.bytesByToken.add(pending.token, -bytesOf(pending));
    return pending;
  }

  takeAll(): KvRequest[] {
    const all = this.queue.takeAll();
    for (const pending of all) this.bytesByToken.add(pending.token, -bytesOf(pending));
    return all;
  }

  queuedBytesAgainst({ token }: KvRequest): number {
    return this.bytesByToken.get(token);
  }

  exactMs(): number {
    return this.scheduler.exactMs();
  }

  onProposed(pending: KvRequest, command: Uint8Array): void {
    this.scheduler.onProposed(pending, command);
  }

  onSlotFinished(requests: readonly (KvRequest | null)[], proposedMs?: number): void {
    this.scheduler.onSlotFinished(requests, this.bytesByToken, proposedMs);
  }
}

function bytesOf({ loggedCommand }: KvRequest): number {
  return loggedCommand?.length ?? 0;
}
