/**
 * Renders one step of a Paxos lesson in the console's Learn view. A lesson is a recorded simulator run, and each step
 * is a snapshot of the cluster called a `Moment`. It shows the promise and the log on each replica's disk, the
 * messages, and the responses to clients. The playground, an interactive simulator page, reuses the table of disks.
 */
import { Term } from '../ui/text.js';
import type { LessonReplica, LogEntry, Moment } from './lesson.js';
import { Messages, Clients, Dot } from './moment-messages.js';

/** The labels of the replica states that lessons and the playground record. */
export const STATE_LABELS: Readonly<Record<string, string>> = {
  leads: 'leader',
  stands: 'candidate',
  follows: 'follower',
  waits: 'no leader',
  down: 'down',
  'is paused': 'paused',
  'has no vote': 'learner',
};

interface MomentProps {
  readonly now: Moment;
  /** The previous step, if any. What has changed since then is highlighted. */
  readonly before: Moment | undefined;
}

export function MomentView({ now, before }: MomentProps) {
  return (
    <>
      <DisksView now={now} before={before} />
      {now.messages.length > 0 && <Messages {...now} />}
      {now.clients.length > 0 && <Clients {...now} />}
    </>
  );
}

interface DisksProps {
  readonly now: Pick<Moment, 'replicas' | 'chosen'>;
  readonly before: Pick<Moment, 'replicas'> | undefined;
  readonly title?: string;
}

/**
 * A table with a row for each replica and a column for each log slot. `chosen` lists the values that a majority has
 * accepted in each slot. More than one is a safety violation, which a lesson can cause on purpose.
 */
export function DisksView({ now: { replicas, chosen }, before, title }: DisksProps) {
  return (
    <section aria-label={title ?? 'Disks'}>
      <h2>{title ?? 'On disk'}</h2>
      <div class="board disks" role="group" aria-label="The logs" tabIndex={0}>
        <table>
          <thead>
            <tr>
              <th scope="col">replica</th>
              <th scope="col">
                <Term help="The highest ballot that this replica has promised. It rejects all lower ballots.">
                  promise
                </Term>
              </th>
              {chosen.map(({ slot, values }) => (
                <th key={slot} scope="col">
                  slot {slot}
                  <small class={values.length > 1 ? 'broken' : values.length === 1 ? 'chosen' : ''}>
                    {values.length > 1 ? 'chosen twice!' : values.length === 1 ? 'chosen' : 'not chosen'}
                  </small>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {replicas.map((replica) => (
              <DiskRow
                key={replica.id}
                replica={replica}
                slots={chosen.map(({ slot }) => slot)}
                before={before?.replicas.find(({ id }) => id === replica.id)}
              />
            ))}
          </tbody>
        </table>
      </div>
      <Legend />
    </section>
  );
}

interface DiskProps {
  readonly replica: LessonReplica;
  readonly slots: readonly number[];
  readonly before: LessonReplica | undefined;
}

function DiskRow({ replica: { id, state, cutFrom, promised, log }, slots, before }: DiskProps) {
  return (
    <tr class={state}>
      <th scope="row">
        {id}
        <small>{STATE_LABELS[state] ?? state}</small>
        {cutFrom.length > 0 && <small class="cut">partitioned from {cutFrom.join(' and ')}</small>}
      </th>
      <td class={`promise ${before !== undefined && before.promised !== promised ? 'new' : ''}`}>
        <b>{promised === '' ? 'none' : promised}</b>
      </td>
      {slots.map((slot) => {
        const entry = log.find((each) => each.slot === slot);
        const old = before?.log.find((each) => each.slot === slot);
        const isNew = before !== undefined && (entry?.value !== old?.value || entry?.ballot !== old?.ballot);
        return (
          <td key={slot} class={isNew ? 'new' : ''}>
            {entry && <LogEntryCell {...entry} />}
          </td>
        );
      })}
    </tr>
  );
}

/** One log entry. `ballot` is empty if the replica only learned the value. `isKnown`: it knows the value is chosen. */
function LogEntryCell({ value, ballot, isKnown }: LogEntry) {
  return (
    <>
      <b>
        <Dot value={value} />
        {/* The simulator records a no-op as `empty`. */}
        {value === 'empty' ? 'no-op' : value}
      </b>
      <small>
        {ballot === '' ? 'learned' : `at ${ballot}`}
        {isKnown && <span title="This replica knows that it is chosen"> ✓</span>}
      </small>
    </>
  );
}

function Legend() {
  return (
    <p class="legend">
      <Term help="A position in the replicated log (Raft: log index). All replicas must agree on its value.">
        slot
      </Term>
      <Term help="Numbers one attempt to lead (Raft: term). 2.3 is round 2, by replica 3. “At 2.3” means accepted from the leader with that ballot.">
        ballot
      </Term>
      <Term help="A majority has accepted it at the same ballot, so it must never change (Raft: committed). ✓ means that the replica knows this.">
        chosen ✓
      </Term>
      <Term help="An entry that changes nothing. A new leader proposes one if no value was reported, to confirm that a majority follows it.">
        no-op
      </Term>
      <Term help="The cluster configuration: the replicas that vote. It is stored in the log like any other value.">
        members
      </Term>
    </p>
  );
}
