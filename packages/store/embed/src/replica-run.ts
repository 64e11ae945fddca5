/**
 * One run of an embedded replica's process, as the host program sees it. The host sends `status` and `stop`; the replica
 * sends `ready`, `status` and `failed` (just before it exits). Subclasses supply the channel. replica.ts decides whether
 * to start another run after this one.
 */
import type { FromReplica, ToReplica } from '@kvd/daemon';
import { type ErrorCode, KvdError } from '@kvd/store-protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import type { LogOutput } from './log-output.js';

/** How long after a stop request the process is killed. It normally exits by itself before that. */
const STOP_TIMEOUT_MS = 10_000;
/**
 * Maps the exit codes of kvd (docs/reference/OPTIONS.md) to the error codes that the host program sees. 2: bad options. 3: the
 * data directory is the wrong one or in use. 4: the disk failed. 5: the port is taken. 6: the replica no longer belongs
 * to the cluster. Any other exit code counts as a crash.
 */
const ERROR_CODE_BY_EXIT_CODE: Readonly<Record<number, ErrorCode>> = {
  2: 'KVD_BAD_REQUEST',
  3: 'KVD_STORAGE',
  4: 'KVD_STORAGE',
  5: 'KVD_UNAVAILABLE',
  6: 'KVD_UNAVAILABLE',
};

export type ReadyMessage = Extract<FromReplica, { readonly type: 'ready' }>;
type FailedMessage = Extract<FromReplica, { readonly type: 'failed' }>;
type StatusMessage = Extract<FromReplica, { readonly type: 'status' }>;

/** How the process exited. */
export interface ProcessExit {
  readonly error: KvdError;
  /** True if it crashed or was killed, in which case the replica may be restarted. */
  readonly isCrash: boolean;
}

export abstract class ReplicaRun {
  readonly #log: LogOutput;
  readonly #pendingStatusRequests = new Map<number, (status: StatusMessage['status']) => void>();
  #failedMessage: FailedMessage | null = null;
  #lastRequestId = 0;
  #onReady!: (message: ReadyMessage) => void;
  protected onExit!: (exit: ProcessExit) => void;
  /** Rejects if the process exits before it is ready. */
  readonly ready: Promise<ReadyMessage>;
  readonly exited: Promise<ProcessExit>;

  constructor(log: LogOutput) {
    this.#log = log;
    this.exited = new Promise((resolve) => (this.onExit = resolve));
    this.ready = new Promise((resolve, reject) => {
      this.#onReady = resolve;
      void this.exited.then(({ error }) => reject(error));
    });
    // Nothing waits for the readiness of a candidate for a shared replica.
    this.ready.catch(() => undefined);
  }

  abstract get pid(): number;
  abstract kill(): void;
  protected abstract send(message: ToReplica): void;

  /** @throws KvdError if the process exits before it responds */
  async status(): Promise<StatusMessage['status']> {
    this.#lastRequestId += 1;
    const number = this.#lastRequestId;
    const response = new Promise<StatusMessage['status']>((resolve) =>
      this.#pendingStatusRequests.set(number, resolve),
    );
    this.send({ type: 'status', number });
    try {
      return await Promise.race([
        response,
        this.exited.then(({ error }) => {
          throw error;
        }),
      ]);
    } finally {
      this.#pendingStatusRequests.delete(number);
    }
  }

  async stop(): Promise<void> {
    this.send({ type: 'stop' });
    const timer = setTimeout(() => this.kill(), STOP_TIMEOUT_MS);
    await this.exited;
    clearTimeout(timer);
  }

  protected onMessage(message: FromReplica): void {
    if (message.type === 'ready') this.#onReady(message);
    else if (message.type === 'failed') this.#failedMessage = message;
    else if (message.type === 'status') this.#pendingStatusRequests.get(message.number)?.(message.status);
  }

  protected describeExit(cause: string): ProcessExit {
    const failed = this.#failedMessage;
    if (failed !== null) {
      const code = ERROR_CODE_BY_EXIT_CODE[failed.exitCode];
      return {
        // 'not-done' is the outcome of the error: the operation certainly had no effect.
        error: new KvdError(code ?? 'KVD_INTERNAL', failed.reason, 'not-done'),
        isCrash: code === undefined,
      };
    }
    const tail = this.#log.tail();
    const lines = tail === '' ? '' : `. The last lines of its log:\n${tail}`;
    const error = new KvdError('KVD_UNAVAILABLE', `the replica process exited: ${cause}${lines}`);
    return { error, isCrash: true };
  }
}
