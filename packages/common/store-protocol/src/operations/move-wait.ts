/** The `move-wait` operation of a transaction (WORKFLOWS.md, "The order of waits"). See operation.ts. */
import { bool, optional, uint } from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { queuePrefix } from '../queue/queues.js';
import { type WaitTarget, waitTarget } from './add-wait.js';
import type { OperationDescription } from './operation.js';

/** Gives an ended wait of a running job another place in the job's history. Its outcome and its times stay the same. */
export interface MoveWait {
  /** Identifies this kind of operation. */
  readonly type: 'move-wait';
  /** The job, and the name of the wait. */
  readonly wait: WaitTarget;
  /** The `sequence` of the wait that it is to precede, or null for the end. A wait for a child moves only to the end. */
  readonly before: number | null;
}

/** The result of moving a wait. */
export interface WaitMoved {
  /** Identifies this kind of result. */
  readonly type: 'wait-moved';
  /** False if the wait has not ended, the job is not held under the claim, or the transaction has already moved 1 MiB. */
  readonly moved: boolean;
}

export const moveWait = {
  encodings: [
    {
      number: 36,
      clusterVersion: versionOf('event-history'),
      fields: { wait: waitTarget, before: optional(uint('sequence')) },
    },
  ],
  requiredPermissions: ({ wait }) => [newKeyPermission(queuePrefix(wait.queue))],
  result: {
    type: 'wait-moved',
    number: 14,
    fields: { moved: bool('moved') },
    json: ({ moved }) => ({ moveWait: moved }),
    hasChanged: ({ moved }) => moved,
  },
  json: {},
  build: {},
} satisfies OperationDescription<MoveWait, WaitMoved>;
