/** The IPC messages between a host program and the process of its embedded replica. */

/** The options as the host program passed them, with camelCase names. */
export type EmbeddedOptions = Readonly<Record<string, unknown>>;

export type ToReplica =
  | { readonly type: 'start'; readonly options: EmbeddedOptions }
  /** `number` identifies the request, and is repeated in the response. */
  | { readonly type: 'status'; readonly number: number }
  | { readonly type: 'stop' };

export type FromReplica =
  | {
      readonly type: 'ready';
      readonly id: number;
      /** The advertised HOST:PORT, or null if the replica has no port. */
      readonly address: string | null;
      /** Path of the Unix socket or named pipe for clients. */
      readonly pipe: string;
    }
  | { readonly type: 'status'; readonly number: number; readonly status: Readonly<Record<string, unknown>> }
  /** Startup is waiting for the disk. */
  | { readonly type: 'waits'; readonly reason: string }
  /** The replica is exiting because it cannot start or continue. */
  | { readonly type: 'failed'; readonly exitCode: number; readonly reason: string };
