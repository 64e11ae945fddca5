/**
 * The audit log of reads (--log-reads): which token reads which keys. A line is written before the response, so that no
 * read goes unrecorded.
 */
import {
  bytesField,
  KvdError,
  type RequiredPermission,
  needsOfRequest,
  needsOfWatch,
  range,
  type Request,
  type TokenId,
  type WatchRequest,
} from '@kvd/protocol';
import type { Trace } from '@kvd/replica';

const NO_KEY = new Uint8Array(0);

export class ReadLog {
  constructor(
    private readonly trace: Trace,
    private readonly nameOf: (token: TokenId) => string,
  ) {}

  onRequest(token: TokenId, remoteAddress: string, request: Request): void {
    try {
      this.#note(token, remoteAddress, needsOfRequest(request));
    } catch (error) {
      // A malformed command reads nothing.
      if (!(error instanceof KvdError)) throw error;
    }
  }

  /** A backup is logged as a read of all keys. */
  onBackup(token: TokenId, remoteAddress: string): void {
    this.#note(token, remoteAddress, [range('read', { from: NO_KEY, to: NO_KEY })]);
  }

  onWatch(token: TokenId, remoteAddress: string, request: WatchRequest): void {
    this.#note(token, remoteAddress, needsOfWatch(request));
  }

  #note(token: TokenId, remoteAddress: string, needs: readonly RequiredPermission[]): void {
    const keys = needs.flatMap((need) => {
      if (!('access' in need) || need.access !== 'read') return [];
      if (need.type === 'key') return [bytesField('key', need.key)];
      return [{ ...bytesField('from', need.from), ...bytesField('to', need.to) }];
    });
    if (keys.length > 0) this.trace.event('info', 'read', { by: this.nameOf(token), remoteAddress, keys });
  }
}
