/** An unanswered request to the key-value service. */
import {
  type Request,
  type Response,
  NO_TOKEN,
  type TokenId,
  errorIn,
  isRetrySafe,
  peekCommand,
} from '@kvd/store-protocol';
import { PendingRequest, type RequestTime } from '@kvd/log-core';
import type { ReplySink } from '../api.js';

export class KvRequest extends PendingRequest<Request, Response, ReplySink> {
  /** True for a stale read that has become linearizable, because this replica could not meet its bounds. */
  needsLeader = false;
  /** A read must not return a key that expires by this time. It is set when it is first needed (expiry-barrier.ts). */
  dueMs = Number.POSITIVE_INFINITY;

  get token(): TokenId {
    return this.sink.token ?? NO_TOKEN;
  }

  /** True for a read that is served from this replica's state, without the leader. */
  get isStaleRead(): boolean {
    return 'consistency' in this.request && this.request.consistency === 'stale' && !this.needsLeader;
  }

  /** True if an Idempotency-Key protects the request. The cluster forgets keys after a while. */
  override get hasIdempotencyKey(): boolean {
    const { request } = this;
    // isRetrySafe() comes first because it is false for malformed bytes, which the state machine rejects later. `keyed`
    // is the wrapper command that carries the key.
    return (
      request.type === 'mutate' &&
      isRetrySafe(request.command) &&
      peekCommand(request.command).type === 'keyed'
    );
  }

  /** True if the leader may hold the request for a long time, during which it puts no load on the connection. */
  get isLongPoll(): boolean {
    return this.request.type === 'jobs' || this.request.type === 'members';
  }

  override requestToForward(time: RequestTime): Request {
    const { request } = this;
    if (this.needsLeader && 'consistency' in request) return { ...request, consistency: 'linearizable' };
    return super.requestToForward(time);
  }

  protected isDeduplicated(command: Uint8Array): boolean {
    return isRetrySafe(command);
  }

  protected override errorInResult(response: Response): ReturnType<typeof errorIn> {
    return response.type === 'result' ? errorIn(response) : null;
  }
}
