/** Keeps one token from filling a follower's connection to the leader, which all of its clients share. */
import type { ForwardScheduler } from '@kvd/log-core';
import {
  NO_TOKEN,
  requestBytesHint,
  type Response,
  responseBytesHint,
  type TokenId,
  UsageByOwner,
} from '@kvd/store-protocol';
import type { KvRequest } from '../requests/kv-request.js';
import type { FairScheduler } from './fair-scheduler.js';
import { RoundRobinQueue } from './round-robin-queue.js';

/**
 * While several tokens are active, each may have about this many bytes outstanding on the connection. A read also counts
 * its expected response.
 */
const LINK_SHARE_BYTES = 1.5 * 1024 * 1024;

export class ForwardThrottle implements ForwardScheduler {
  private readonly bytesOnLink = new UsageByOwner();
  /** By token, the size of the last response to a read, as the estimate for the next. */
  private readonly responseBytes = new Map<TokenId, number>();
  /** Requests whose token had used up its share of the connection. */
  private readonly waiting = new RoundRobinQueue<KvRequest>();

  constructor(private readonly scheduler: Pick<FairScheduler, 'isActive'>) {}

  queueIfThrottled(pending: KvRequest): boolean {
    if (pending.isLongPoll || this.isWithinShare(pending.token)) return false;
    this.waiting.add(pending.token, pending);
    return true;
  }

  takeNext(): KvRequest | undefined {
    return this.waiting.skipBlocked(this.isWithinShare) ? this.waiting.take() : undefined;
  }

  charge({ token, request, isLongPoll }: KvRequest): number {
    if (!this.scheduler.isActive || token === NO_TOKEN || isLongPoll) return 0;
    const responseBytes = request.type === 'mutate' ? 0 : (this.responseBytes.get(token) ?? 0);
    const bytes = requestBytesHint(request) + responseBytes;
    if (bytes > 0) this.bytesOnLink.add(token, bytes);
    return bytes;
  }

  release({ token }: KvRequest, chargedBytes: number): void {
    this.bytesOnLink.add(token, -chargedBytes);
  }

  onResponse({ token, request }: KvRequest, chargedBytes: number, response: Response): void {
    if (!this.scheduler.isActive && this.responseBytes.size > 0) this.responseBytes.clear();
    if (chargedBytes > 0 && request.type !== 'mutate')
      this.responseBytes.set(token, responseBytesHint(response));
  }

  clear(): void {
    this.waiting.takeAll();
  }

  private readonly isWithinShare = (token: TokenId): boolean =>
    !this.scheduler.isActive || this.bytesOnLink.get(token) < LINK_SHARE_BYTES;
}
