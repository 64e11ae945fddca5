/**
 * Reads and adds the waits of a job, which are the keys `wait/ID/NAME` (docs/internals/WORKFLOWS.md). New waits go
 * through the job's queue of writes (job-store.ts), so they are stored in call order, before the job's next transition.
 */
import { joinJsonMembers, jsonMembers, type TxnOperation, type WaitRecord, waitsPrefix } from '@kvd/protocol';
import type { JobStore, JobStoreContext } from './job-store.js';
import { LINEARIZABLE, retryTransient } from './retry.js';
import type { WaitOperation } from './wait-requests.js';

/** A wait, with the revision that last wrote it. For an ended wait, that is the revision that ended it. */
export type StoredWait = WaitRecord & { readonly revision: number };
/** The waits that the job had when this run began, as JSON by name. */
type StoredWaits = ReadonlyMap<string, string>;

/** Both are well below the limits of a transaction. A single operation may exceed the size. */
const BATCH_OPERATIONS_MAX = 500;
const BATCH_BYTES_MAX = 512 * 1024;
/** An upper bound for the numbers, the framing, and the names other than those that bytesOf() measures. */
const OPERATION_OVERHEAD_BYTES = 1_024;

interface Batch {
  readonly operations: WaitOperation[];
  bytes: number;
  readonly written: Promise<void>;
}

export class WaitStore {
  private storedWaits: StoredWaits | undefined;
  /** The batch that has not been sent yet. */
  private openBatch: Batch | undefined;

  constructor(
    private readonly context: JobStoreContext,
    private readonly id: string,
    private readonly store: JobStore,
    private readonly commit: (operations: readonly TxnOperation[]) => Promise<unknown>,
  ) {}

  /** Adds the wait unless the job already had it. Resolves with the wait in that case. */
  async add(operation: WaitOperation): Promise<StoredWait | undefined> {
    const bytes = bytesOf(operation);
    const batch = this.batchWithRoomFor(bytes);
    batch.operations.push(operation);
    batch.bytes += bytes;
    await batch.written;
    const json = this.storedWaits?.get(operation.wait.name);
    return json === undefined ? undefined : (JSON.parse(json) as StoredWait);
  }

  private batchWithRoomFor(bytes: number): Batch {
    const open = this.openBatch;
    if (
      open !== undefined &&
      this.store.isLastWrite(open.written) &&
      open.operations.length < BATCH_OPERATIONS_MAX &&
      open.bytes + bytes <= BATCH_BYTES_MAX
    )
      return open;
    const batch: Batch = {
      operations: [],
      bytes: 0,
      written: this.store.serializeWrite((): Promise<void> => this.write(batch)),
    };
    this.openBatch = batch;
    return batch;
  }

  private async write(batch: Batch): Promise<void> {
    if (this.openBatch === batch) this.openBatch = undefined;
    const stored =
      this.storedWaits ??
      this.store.deliveredWaits ??
      (await retryTransient(() => this.scan(), this.context.session.signal));
    this.storedWaits = stored;
    const operations = batch.operations.filter(({ wait }) => !stored.has(wait.name));
    // A retry after a lost response is safe, because a wait is added only once (rule J6).
    if (operations.length > 0) await this.commit(operations);
  }

  private async scan(): Promise<StoredWaits> {
    const { kv, keys } = this.context;
    const prefix = keys.prefix + waitsPrefix(this.id);
    const waits = new Map<string, string>();
    for await (const entry of kv.scan({ ...LINEARIZABLE, prefix })) {
      const members = jsonMembers(entry.text());
      if (members.size > 0)
        waits.set(
          entry.key.slice(prefix.length),
          joinJsonMembers(members.set('revision', `${entry.modRevision}`)),
        );
    }
    return waits;
  }
}

function bytesOf(operation: WaitOperation): number {
  const { id, name } = operation.wait;
  const childBytes =
    operation.type === 'call-job' ? operation.data.length + Buffer.byteLength(operation.id) : 0;
  return OPERATION_OVERHEAD_BYTES + Buffer.byteLength(id + name) + childBytes;
}
