/**
 * The messages between a test cluster with a manual clock (`kvd/test`) and its replicas. They travel over the IPC
 * channel of a child process, never over the network.
 */

/** A replica starts only when it has received its first request. */
export type ManualClockRequest =
  /** Sets the clock. */
  | { readonly type: 'set'; readonly id: number; readonly nowMs: number }
  /** Sets the clock, and runs what is due. Only the leader responds. The next request cancels this one. */
  | {
      readonly type: 'settle';
      readonly id: number;
      readonly nowMs: number;
      /** True for the first step of an `advance()`. */
      readonly isFirstStep: boolean;
      readonly handlerWaitMs: number;
    };

export interface ManualClockResponse {
  /** The id of the request. */
  readonly id: number;
  /** After `settle`, the next time at which something may fall due. Otherwise, or if there is none, null. */
  readonly nextMs: number | null;
}

/**
 * The diagnostics channel on which a worker announces that it is registering. The message is a promise that resolves
 * when the attempt has ended. The cluster cannot know of such a worker yet, but a manual clock has to wait for it.
 */
export const WORKER_REGISTRATION_CHANNEL = 'kvd:worker:registration';
