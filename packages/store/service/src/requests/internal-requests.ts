/** Internal requests, which a replica sends to the cluster on its own behalf, for instance to expire leases. */
import { NO_TOKEN, INTERNAL_TOKEN, type Response } from '@kvd/store-protocol';
import type { CurrentRevisionResult } from '../watches/watch-starts.js';
import type { KvRequest } from './kv-request.js';
import type { RequestServer } from './request-server.js';

/** The timeout of the commands that a leader proposes on its own behalf. */
const COMMAND_TIMEOUT_MS = 2_000;

export interface InternalRequestDependencies {
  readonly requests: Pick<RequestServer, 'request' | 'isAuthEnabled'>;
}

export class InternalRequests {
  constructor(private readonly deps: InternalRequestDependencies) {}

  /** Proposes an internal command on the leader. `done` is called when it has been executed or has timed out. */
  readonly propose = (command: Uint8Array, done: (response: Response) => void): void => {
    this.mutate(command, done, true);
  };

  /** As propose(), from any replica: a follower forwards the command to the leader. */
  send(command: Uint8Array, done: (response: Response) => void): void {
    this.mutate(command, done, false);
  }

  /** `isLocal`: do not forward the command; it fails if this replica is not the leader. */
  private mutate(command: Uint8Array, done: (response: Response) => void, isLocal: boolean): void {
    const request = { type: 'mutate', timeoutMs: COMMAND_TIMEOUT_MS, command } as const;
    const token = this.deps.requests.isAuthEnabled ? INTERNAL_TOKEN : NO_TOKEN;
    const reply = (_: number, response: Response): void => done(response);
    this.deps.requests.request({ reply, token }, 0, request, isLocal);
  }

  /** Asks the leader for the cluster's current revision (a `now` request), at which a new watch starts. */
  requestCurrentRevision(timeoutMs: number, callback: (now: CurrentRevisionResult) => void): void {
    let pending: KvRequest | null = null;
    const reply = (_: number, response: Response): void => {
      if (response.type === 'entry')
        callback({ type: 'revision', revision: response.revision, wasRetried: (pending?.attempts ?? 1) > 1 });
      else if (response.type !== 'error')
        throw new Error(`unexpected response to a request for the current revision: ${response.type}`);
      else {
        const code = response.code === 'KVD_TIMEOUT' ? 'KVD_UNAVAILABLE' : response.code;
        callback({ type: 'unknown', code, message: response.message });
      }
    };
    pending = this.deps.requests.request(
      { reply, token: INTERNAL_TOKEN },
      0,
      { type: 'now', timeoutMs },
      false,
    );
  }
}
