/**
 * The limits on what clients may hold at one replica. Beyond a limit, a reserve remains for the callers that hold little
 * (capacity-reserve.ts), so one caller cannot lock out the others. A caller is the name in a certificate, or else an IP address.
 */
import { CapacityLimiter } from '@kvd/host';
import { KvdError, withReserve } from '@kvd/protocol';
import { TransferBudget } from '@kvd/socket';

const KIB = 1024;
const MIB = 1024 * KIB;

const CONNECTIONS_MAX = 1_000;
export const CLIENT_SOCKETS_MAX = withReserve(CONNECTIONS_MAX);
const READERS_MAX = 256;
/** Each keeps a snapshot on disk, and some blocks of it in memory. */
const SNAPSHOTS_MAX = 16;
const TRANSFER_BYTES_MAX = 256 * MIB;
/** With its reserve, it stays below the limit of `log.submit()`, which HTTP shares with the application. */
const PENDING_BYTES_MAX = 40 * MIB;
const CONNECTION_PENDING_BYTES_MAX = 8 * MIB;
/** What a call counts besides its bytes. One connection can therefore have 8,192. */
export const CALL_OVERHEAD_BYTES = KIB;
export const CONNECTION_CALLS_MAX = CONNECTION_PENDING_BYTES_MAX / CALL_OVERHEAD_BYTES;
/** An idle connection may always make a request of this size, whatever the others of its caller hold. */
const SMALL_REQUEST_BYTES = 4 * KIB;

/** A limit that refuses at once. */
class SharedLimit extends CapacityLimiter {
  constructor(
    max: number,
    private readonly what: string,
  ) {
    super(max);
  }

  /** @throws KvdError KVD_OVERLOADED */
  check(owner: string): void {
    if (!this.hasCapacity(owner))
      throw new KvdError('KVD_OVERLOADED', `this replica has too many ${this.what} (limit: ${this.max})`);
  }
}

export class Admission {
  readonly connections = new SharedLimit(CONNECTIONS_MAX, 'connections of clients');
  readonly readers = new SharedLimit(READERS_MAX, 'readers of entries');
  readonly snapshots = new SharedLimit(SNAPSHOTS_MAX, 'clients that are copying the state');
  readonly pendingBytes = new SharedLimit(PENDING_BYTES_MAX, 'bytes of pending calls');
  readonly transfers = new TransferBudget(TRANSFER_BYTES_MAX);
}

/** What one connection holds. */
export class ConnectionQuota {
  private pendingBytes = 0;

  constructor(
    private readonly admission: Admission,
    readonly owner: string,
  ) {}

  /** Reserves the bytes until release(). @throws KvdError KVD_OVERLOADED */
  acquire(bytes: number): void {
    if (this.pendingBytes + bytes > CONNECTION_PENDING_BYTES_MAX)
      throw new KvdError('KVD_OVERLOADED', 'this connection has too many pending calls');
    if (this.pendingBytes + bytes > SMALL_REQUEST_BYTES) this.admission.pendingBytes.check(this.owner);
    this.pendingBytes += bytes;
    this.admission.pendingBytes.add(this.owner, bytes);
  }

  release(bytes: number): void {
    this.pendingBytes -= bytes;
    this.admission.pendingBytes.add(this.owner, -bytes);
  }
}
