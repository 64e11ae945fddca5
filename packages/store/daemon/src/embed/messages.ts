/**
 * The messages between a host program and the process of its embedded replica. They are sent over IPC, or over the control
 * socket of a shared replica. There the two ends may be of different releases, so existing messages must not change.
 */

/** The options as the host program passed them, with camelCase names. */
export type EmbeddedOptions = Readonly<Record<string, unknown>>;

export type ToReplica =
  | {
      readonly type: 'start';
      readonly options: EmbeddedOptions;
      /** Makes the process a candidate for a shared replica. `log` is the path of its log file. */
      readonly shared?: { readonly log: string | null };
    }
  /** The first message on a control socket, with the fingerprint from `found`. The response is `ready`. */
  | { readonly type: 'attach'; readonly fingerprint: string; readonly candidatePid: number }
  /** `number` identifies the request, and is repeated in the response. */
  | { readonly type: 'status'; readonly number: number }
  | { readonly type: 'stop' };

export type FromReplica =
  | {
      readonly type: 'ready';
      readonly id: number;
      readonly pid: number;
      /** The advertised HOST:PORT, or null if the replica has no port. */
      readonly address: string | null;
      /** Path of the Unix socket or named pipe for clients. */
      readonly pipe: string;
    }
  | { readonly type: 'status'; readonly number: number; readonly status: Readonly<Record<string, unknown>> }
  /** From a candidate: the control socket of the shared replica, the candidate's own fingerprint, and whether the replica has another. */
  | {
      readonly type: 'found';
      readonly socket: string;
      readonly fingerprint: string;
      readonly differs: boolean;
    }
  /** Startup is waiting, without a time limit. Sent over IPC only. */
  | { readonly type: 'waits'; readonly subject: 'its disk' | 'the cluster to join'; readonly reason: string }
  /** The replica is exiting because it cannot start or continue. */
  | { readonly type: 'failed'; readonly exitCode: number; readonly reason: string };
