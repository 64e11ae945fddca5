/**
 * The part of the job dispatcher that writes the keys with which a job of a group gains and gives up its slot
 * (WORKFLOWS.md, "Groups"). job-groups.ts decides which job is next.
 */
import type { JournalTable } from '../journal/journal-table.js';
import { SequenceAllocator } from '../journal/sequence-allocator.js';
import { freePosition, STATE_MACHINE_OWNER } from './free-position.js';
import { type BlockedJob, type DelayedJob, stateKeyOf } from './indexed-job.js';
import { groupValue } from './job-changes.js';
import type { QueueIndex } from './queue-index.js';
import { keyIn, parseQueueKey, prefixOf } from './queue-keys.js';
import { positionFields, type QueuePosition } from './queue-position.js';
import type { QueueTable } from './queue-table.js';
import type { RevisionDraft } from './revision-draft.js';

/** The error of a job that cannot be admitted. It is replicated, so the text must never change. */
const NO_FREE_POSITION =
  'the queue has no free position for this job, because its keys were written directly';

export class GroupAdmitter {
  constructor(
    private readonly journals: JournalTable,
    private readonly queues: QueueTable,
  ) {}

  admit(draft: RevisionDraft, queue: QueueIndex, job: BlockedJob, wallMs: number): void {
    if (job.dueMs > wallMs) return this.admitAsDelayed(draft, queue, job, wallMs);
    const { group, position } = job;
    // Admitted jobs may share a position, because it is not part of their keys.
    const readyPosition = this.positionFor(draft, queue, job, () => true);
    draft.put(keyIn(queue, stateKeyOf(job)), groupValue({ group, position, dueMs: 0, readyPosition }));
  }

  /**
   * If `key` is a `failed/ID` or a `done/ID`, removes `ready` from the job's `group/ID`. Rule J1: the job has given up its
   * slot, so it has to be blocked, and not admitted, if a client deletes that key directly.
   */
  revokeIfEnded(draft: RevisionDraft, key: string): void {
    const queueKey = parseQueueKey(key);
    if (queueKey?.kind !== 'failed' && queueKey?.kind !== 'done') return;
    const member = this.queues.get(queueKey.queue)?.groups.memberOf(queueKey.rest);
    if (member === undefined || member.readyPosition === null) return;
    const { id, group, position, dueMs } = member;
    draft.put(
      `${prefixOf(queueKey.queue)}group/${id}`,
      groupValue({ group, position, dueMs, readyPosition: null }),
    );
  }

  private admitAsDelayed(draft: RevisionDraft, queue: QueueIndex, job: BlockedJob, wallMs: number): void {
    const { id } = job;
    const dueMs = BigInt(job.dueMs);
    const delayedAt = (position: QueuePosition): DelayedJob => ({ state: 'delayed', id, position, dueMs });
    const isFree = (position: QueuePosition): boolean =>
      queue.pending.delayed.get(delayedAt(position)) === undefined;
    const position = this.positionFor(draft, queue, job, isFree);
    if (isFree(position))
      return draft.put(keyIn(queue, stateKeyOf(delayedAt(position))), Buffer.from(id, 'latin1'));
    // Taking another job's position would block that job, and the two would evict each other forever.
    const failure = { error: NO_FREE_POSITION, failedMs: wallMs, ...positionFields(job.position) };
    draft.put(keyIn(queue, `failed/${id}`), JSON.stringify(failure));
  }

  /**
   * Rule J2: a job that had to wait for its group joins the end of the queue, so that the groups are served round-robin.
   * A job that is admitted as soon as it is added, or retried, keeps its own position. So does one for which no sequence
   * number can be allocated, which only keys that a client has written directly can cause.
   */
  private positionFor(
    draft: RevisionDraft,
    queue: QueueIndex,
    job: BlockedJob,
    isFree: (position: QueuePosition) => boolean,
  ): QueuePosition {
    const hasWaited = !draft.hasChanged(keyIn(queue, stateKeyOf(job)));
    const mayTake = (each: QueuePosition): boolean => !(hasWaited && each === job.position) && isFree(each);
    const sequenceNumbers = new SequenceAllocator(this.journals, STATE_MACHINE_OWNER);
    const position = freePosition(queue, job.position, sequenceNumbers, mayTake);
    sequenceNumbers.commit(0);
    return 'rank' in position ? position : job.position;
  }
}
