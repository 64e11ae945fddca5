/**
 * The audit log of reads (--log-reads): which token reads which keys. A line is written before the response, so that no
 * read goes unrecorded.
 */
import {
  bytesField,
  KvdError,
  type RequiredPermission,
  requiredPermissionsOfRequest,
  requiredPermissionsOfWatch,
  rangePermission,
  type Request,
  type TokenId,
  type WatchRequest,
} from '@kvd/store-protocol';
import type { Trace } from '@kvd/store-service';

const NO_KEY = new Uint8Array(0);

export class ReadAuditLog {
  constructor(
    private readonly trace: Trace,
    private readonly nameOf: (token: TokenId) => string,
  ) {}

  onRequest(token: TokenId, remoteAddress: string, request: Request): void {
    try {
      this.#record(token, remoteAddress, requiredPermissionsOfRequest(request));
    } catch (error) {
      // A malformed command reads nothing.
      if (!(error instanceof KvdError)) throw error;
    }
  }

  /** A backup is logged as a read of all keys. */
  onBackup(token: TokenId, remoteAddress: string): void {
    // A range with empty bounds covers all keys.
    this.#record(token, remoteAddress, [rangePermission('read', { from: NO_KEY, to: NO_KEY })]);
  }

  onWatch(token: TokenId, remoteAddress: string, request: WatchRequest): void {
    this.#record(token, remoteAddress, requiredPermissionsOfWatch(request));
  }

  /** The keys that a request reads are taken from the read permissions that it requires. */
  #record(token: TokenId, remoteAddress: string, requiredPermissions: readonly RequiredPermission[]): void {
    const keys = requiredPermissions.flatMap((permission) => {
      if (!('access' in permission) || permission.access !== 'read') return [];
      if (permission.type === 'key') return [bytesField('key', permission.key)];
      return [{ ...bytesField('from', permission.from), ...bytesField('to', permission.to) }];
    });
    if (keys.length > 0) this.trace.event('info', 'read', { by: this.nameOf(token), remoteAddress, keys });
  }
}
