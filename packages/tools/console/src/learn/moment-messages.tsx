/**
 * Part of a Paxos lesson: the messages sent since the lesson's previous step (moment), and the responses to clients.
 * Heartbeats are omitted.
 */
import { Arrows, LaneNames } from '../ui/lanes.js';
import type { LessonMessage, Moment } from './lesson.js';

/** The caption of each message type. Lessons record a no-op as the value `empty`. */
const MESSAGE_TEXTS: Readonly<Record<string, (message: LessonMessage) => string>> = {
  prepare: ({ ballot }) => `“Prepare: promise ballot ${ballot}, and report what you have accepted.”`,
  promise: ({ ballot }) => `“I promise ${ballot}, and this is what I have accepted.”`,
  nack: () => '“Rejected: I have promised a higher ballot.”',
  accept: ({ ballot, slot, value }) =>
    `“Accept ${value === 'empty' ? 'a no-op' : value} in slot ${slot}, at ballot ${ballot}.”`,
  accepted: ({ value }) => `“I have ${value === 'empty' ? 'the no-op' : value} on disk.”`,
  chosen: () => '“This is what was chosen.”',
};

export function Messages({ messages, replicas }: Moment) {
  const ids = replicas.map(({ id }) => id);
  return (
    <section class="timeline messages" aria-label="Messages">
      <h2>Messages</h2>
      <LaneNames ids={ids} height={18} baseline={13} />
      <ol>
        {messages.map((message, i) => (
          <li key={i}>
            <Arrows ids={ids} {...message} />
            <p>
              Replica {message.from} to {message.to.join(' and ')}:{' '}
              {MESSAGE_TEXTS[message.message]?.(message) ?? message.message}
              {message.lost.length > 0 && (
                <em>
                  {' '}
                  {message.lost.length < message.to.length
                    ? `Lost on the way to ${message.lost.join()}.`
                    : 'Lost.'}
                </em>
              )}
              {message.underWay.length > 0 && <em> In flight.</em>}
            </p>
          </li>
        ))}
      </ol>
    </section>
  );
}

/** Captions by a client's `answer`, which is empty until the client gets a response. */
const RESPONSE_TEXTS: Readonly<Record<string, string>> = {
  '': 'is waiting for a response.',
  done: 'received an acknowledgment.',
  unknown: 'received an error: the outcome is unknown.',
};

export function Clients({ clients }: Moment) {
  return (
    <section aria-label="Clients">
      <h2>Clients</h2>
      <ul class="clients">
        {clients.map(({ value, replica, answer }) => (
          <li key={value}>
            <Dot value={value} />
            The client that asked replica {replica} to store {value} {RESPONSE_TEXTS[answer] ?? answer}
          </li>
        ))}
      </ul>
    </section>
  );
}

const COLORS: ReadonlySet<string> = new Set(['blue', 'green', 'orange']);

/** Clients in lessons write color names as values. This draws a dot of that color, or nothing for other values. */
export function Dot({ value }: { readonly value: string }) {
  return COLORS.has(value) ? <i class={`dot of-${value}`} aria-hidden="true" /> : null;
}
