/**
 * The IPC messages between a `LoadGenerator` and the child process that sends requests to the system under test
 * (load-process.ts). Both belong to the `peers` benchmark, which compares kvd with other systems.
 */

/**
 * `get` is linearizable. `stale` is a get that any member serves from its own state.
 * `append` adds a record to one ordered log. `job` adds a job to a queue and waits until a worker has completed it.
 */
export type OperationKind = 'put' | 'append' | 'job' | 'get' | 'stale';

export interface Dataset {
  readonly keys: number;
  readonly valueBytes: number;
}

export interface Workload extends Dataset {
  readonly kind: OperationKind;
  readonly inFlight: number;
}

export interface Measurement {
  /** Successful operations per second. */
  readonly rate: number;
  readonly count: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  /** The CPU cores that the load process used. Near 1, the client may have been the bottleneck. */
  readonly clientCores: number;
  /** The number of failed operations, by error message. */
  readonly errors: Readonly<Record<string, number>>;
}

export interface LoadCommands {
  /** Connects, and returns the operations that the system supports. */
  connect(options: { readonly endpoints: readonly string[] }): Promise<OperationKind[]>;
  /** Writes each key once, from number `from` on. */
  preload(options: Dataset & { readonly from?: number }): Promise<void>;
  /** Runs a closed loop, and counts the operations that succeed within `seconds`. */
  measure(options: Workload & { readonly seconds: number }): Promise<Measurement>;
  /** Writes the next `puts` keys, one at a time. A key is created by its first write, and overwritten after a wrap-around. */
  putSequentially(options: Dataset & { readonly puts: number }): Promise<Pick<Measurement, 'rate' | 'p99Ms'>>;
  /**
   * Kills the process `pid` while a put starts every 10 ms, regardless of earlier ones. Returns the ms until the first
   * acknowledgment of a put that started after the kill. So the result depends neither on a response that was already
   * in flight, nor on how long the client waits for a lost one.
   */
  failover(options: Dataset & { readonly pid: number }): Promise<number>;
  close(options: null): Promise<void>;
}

export type LoadCommandName = keyof LoadCommands;

export interface LoadRequest {
  readonly id: number;
  readonly name: LoadCommandName;
  readonly options: unknown;
}

export type LoadResponse =
  { readonly id: number; readonly result: unknown } | { readonly id: number; readonly error: string };
