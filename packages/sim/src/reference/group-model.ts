/** The reference model of how a queue admits the blocked jobs of its groups (WORKFLOWS.md, rules J1 and J2). */
import { digits } from './entries.js';
import {
  compareText,
  concurrencyLimitsOf,
  type GroupMember,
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
    const keyPrefix = job.dueMs > wallMs ? `${queue}later/${digits(job.dueMs)}-` : `${queue}ready/`;
    const ownKey = keyPrefix + job.order;
    const keepsNumber = draft.hasChanged(`${queue}group/${job.id}`) && draft.get(ownKey) === null;
    draft.put(keepsNumber ? ownKey : draft.keyAtEnd(queue, keyPrefix, job.order), job.id);
  }
}

/** Among the blocked jobs whose group has a free slot: the fewest active jobs in the group, then the lowest number. */
function nextToAdmit(draft: QueueDraft, queue: string): GroupMember | undefined {
  const { perGroup } = concurrencyLimitsOf(draft, queue);
  const members = membersOf(draft, queue).map((member) => ({
    ...member,
    state: stateOf(draft, queue, member.id)?.name ?? 'blocked',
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
