/** The `withdraw-wait` operation of a transaction (WORKFLOWS.md, "Withdrawing a wait"). See operation.ts. */
import { bool, optional } from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { SIGNAL_NAME_BYTES_MAX } from '../limits.js';
import { queuePrefix } from '../queue/queues.js';
import { labelCodec } from '../queue/waits.js';
import { type WaitTarget, waitTarget } from './add-wait.js';
import type { OperationDescription } from './operation.js';

/** Takes back a wait of a running or failed job. If it has received a signal, the job can receive that signal again. */
export interface WithdrawWait {
  /** Identifies this kind of operation. */
  readonly type: 'withdraw-wait';
  /** The job, and the name of the wait. The claim of a failed job is 0. */
  readonly wait: WaitTarget;
  /** The name under which to give back the signal that the wait has received. Null discards it. */
  readonly signal: string | null;
  /**
   * Whether a retry reopens the wait, so that it begins anew when it is added again. Otherwise it keeps its deadline, and a
   * wait for a child is not affected.
   */
  readonly reopens: boolean;
}

/** The result of withdrawing a wait. */
export interface WaitWithdrawn {
  /** Identifies this kind of result. */
  readonly type: 'wait-withdrawn';
  /** False if there is no such wait, or the job is not held under the claim. */
  readonly withdrawn: boolean;
}

export const withdrawWait = {
  encodings: [
    {
      number: 33,
      clusterVersion: versionOf('event-history'),
      fields: {
        wait: waitTarget,
        signal: optional(labelCodec('the name of a signal', SIGNAL_NAME_BYTES_MAX)),
        reopens: bool('reopens'),
      },
    },
  ],
  requiredPermissions: ({ wait }) => [newKeyPermission(queuePrefix(wait.queue))],
  result: {
    type: 'wait-withdrawn',
    number: 13,
    fields: { withdrawn: bool('withdrawn') },
    json: ({ withdrawn }) => ({ withdraw: withdrawn }),
    hasChanged: ({ withdrawn }) => withdrawn,
  },
  json: {},
  build: {},
} satisfies OperationDescription<WithdrawWait, WaitWithdrawn>;
