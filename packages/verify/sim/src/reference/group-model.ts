/** The reference model of how a queue admits the blocked jobs of its groups (WORKFLOWS.md, rules J1 and J2). */
import { digits } from './entries.js';
import {
  compareText,
  concurrencyLimitsOf,
  type GroupMember,
  groupValueOf,
  memberOf,
  membersOf,
  placeOf,
  stateOf,
} from './job-records.js';
import type { QueueDraft } from './queue-draft.js';

/** `queue` is the key prefix `kvd/queue/NAME/`. */
export function admitBlockedJobs(draft: QueueDraft, queue: string, wallMs: number): void {
  for (;;) {
    const job = nextToAdmit(draft, queue);
    if (job === undefined) return;
    const groupKey = `${queue}group/${job.id}`;
    const keepsNumber = draft.hasChanged(groupKey);
    if (job.dueMs > wallMs) {
      const keyPrefix = `${queue}later/${digits(job.dueMs)}-`;
      const isFree = draft.get(keyPrefix + job.order) === null;
      draft.put(
        keepsNumber && isFree ? keyPrefix + job.order : draft.keyAtEnd(queue, keyPrefix, job.order),
        job.id,
      );
    } else {
      const ready = keepsNumber ? placeOf(job.order) : draft.nextNumber(queue);
      draft.put(groupKey, groupValueOf(job.group, job.order, 0, ready));
    }
  }
}

/** If `key` is a `failed/ID` or a `done/ID`, removes `ready` from the job's `group/ID`. */
export function revokeAdmission(draft: QueueDraft, key: string): void {
  const [, queue = '', id] = /^(kvd\/queue\/[^/]+\/)(?:failed|done)\/(.+)$/s.exec(key) ?? [];
  const member = id === undefined ? null : memberOf(draft, queue, id);
  if (member === null || member.readyOrder === null) return;
  draft.put(`${queue}group/${id}`, groupValueOf(member.group, member.order, member.dueMs));
}

/** The admitted jobs that have no state key, each with the ORDER at which it waits. */
export function admittedJobs(draft: QueueDraft, queue: string): { id: string; order: string }[] {
  return membersOf(draft, queue).flatMap(({ id, readyOrder }) =>
    readyOrder !== null && stateOf(draft, queue, id) === null ? { id, order: readyOrder } : [],
  );
}

/** Among the blocked jobs whose group has a free slot: the fewest active jobs in the group, then the lowest number. */
function nextToAdmit(draft: QueueDraft, queue: string): GroupMember | undefined {
  const { perGroup } = concurrencyLimitsOf(draft, queue);
  const members = membersOf(draft, queue).map((member) => ({
    ...member,
    state: stateOf(draft, queue, member.id)?.name ?? (member.readyOrder === null ? 'blocked' : 'waiting'),
  }));
  const active = members.filter(({ state }) => !['blocked', 'done', 'failed'].includes(state));
  const activeCountOf = (job: GroupMember): number =>
    active.filter(({ group }) => group === job.group).length;
  return members
    .filter((job) => job.state === 'blocked' && activeCountOf(job) < perGroup)
    .sort(
      (a, b) =>
        activeCountOf(a) - activeCountOf(b) || placeOf(a.order) - placeOf(b.order) || compareText(a.id, b.id),
    )[0];
}
