/** The common interface to each system's client library. A system omits the operations that it does not support. */

/** The concurrency of the worker that processes jobs. */
export const WORKER_CONCURRENCY = 64;

type Write = (key: string, value: Buffer) => Promise<unknown>;
type Read = (key: string) => Promise<Uint8Array | null | undefined>;

export interface SystemClient {
  readonly put: Write;
  /** For preloading, if `put` cannot create a key. */
  readonly create?: Write;
  /** For preloading, if that is faster than single puts. */
  readonly batchPut?: {
    readonly keysMax: number;
    readonly put: (keys: readonly string[], value: Buffer) => Promise<unknown>;
  };
  /** A linearizable read. */
  readonly get?: Read;
  /** A read that any member serves from its own state. */
  readonly stale?: Read;
  /** Appends to one ordered log. */
  readonly append?: (value: Buffer) => Promise<unknown>;
  /** Adds a job, and resolves when a worker has completed it. */
  readonly job?: (text: string) => Promise<unknown>;
  readonly close: () => void | Promise<unknown>;
}

export type Connect = (endpoints: readonly string[]) => Promise<SystemClient>;
