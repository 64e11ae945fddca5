/** One moment of a lesson: the promise and the log on each disk, the messages, and the responses to clients. */
import { Term } from '../ui/text.js';
import type { LessonReplica, LogEntry, Moment } from './lesson.js';
import { Messages, Clients, Dot } from './moment-messages.js';

const STATES: Readonly<Record<string, string>> = {
  leads: 'leads',
  stands: 'stands for election',
  follows: 'follows',
  waits: 'knows no leader',
  down: 'is down',
};

interface MomentProps {
  readonly now: Moment;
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

export function DisksView({ now: { replicas, chosen }, before, title }: DisksProps) {
  return (
    <section aria-label={title ?? 'Disks'}>
      <h2>{title ?? 'On the disks'}</h2>
      <div class="board disks" role="group" aria-label="The logs" tabIndex={0}>
        <table>
          <thead>
            <tr>
              <th scope="col">replica</th>
              <th scope="col">
                <Term help="The highest ballot that this replica has promised. It accepts nothing at a lower one.">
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
              <Disk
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

function Disk({ replica: { id, state, cutFrom, promised, log }, slots, before }: DiskProps) {
  return (
    <tr class={state}>
      <th scope="row">
        {id}
        <small>{STATES[state] ?? state}</small>
        {cutFrom.length > 0 && <small class="cut">cut off from {cutFrom.join(' and ')}</small>}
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
            {entry && <Logged {...entry} />}
          </td>
        );
      })}
    </tr>
  );
}

function Logged({ value, ballot, isKnown }: LogEntry) {
  return (
    <>
      <b>
        <Dot value={value} />
        {value}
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
      <Term help="A numbered place in the log. All replicas must agree on what is in it.">slot</Term>
      <Term help="The number of an attempt to lead, such as 2.3: the second attempt, by replica 3. “At 2.3” means: accepted from the leader with that ballot.">
        ballot
      </Term>
      <Term help="More than half of the replicas have it on disk, from the same ballot. Nothing may undo it then. ✓: the replica knows that.">
        chosen ✓
      </Term>
      <Term help="An entry without a value. A new leader begins with one where it found nothing, to see that a majority follows it.">
        empty
      </Term>
      <Term help="The list of the replicas that vote. It is in the log, like everything else.">members</Term>
    </p>
  );
}
