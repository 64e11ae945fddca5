/** The messages sent since the previous moment, and the responses to clients. Heartbeats are omitted. */
import { Arrows, LaneNames } from '../ui/lanes.js';
import type { LessonMessage, Moment } from './lesson.js';

const MESSAGE_TEXTS: Readonly<Record<string, (message: LessonMessage) => string>> = {
  prepare: ({ ballot }) => `“Promise me ballot ${ballot}, and tell me what you have accepted.”`,
  promise: ({ ballot }) => `“I promise ${ballot}, and this is what I have accepted.”`,
  nack: () => '“No: I have promised a higher ballot.”',
  accept: ({ ballot, slot, value }) =>
    `“Accept ${value === 'empty' ? 'an empty entry' : value} in slot ${slot}, at ballot ${ballot}.”`,
  accepted: ({ value }) => `“I have ${value === 'empty' ? 'the empty entry' : value} on disk.”`,
  chosen: () => '“This is what was chosen.”',
};

export function Messages({ messages, replicas }: Moment) {
  const ids = replicas.map(({ id }) => id);
  return (
    <section class="story said" aria-label="Messages">
      <h2>What they said</h2>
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
              {message.underWay.length > 0 && <em> Still under way.</em>}
            </p>
          </li>
        ))}
      </ol>
    </section>
  );
}

const ANSWERS: Readonly<Record<string, string>> = {
  '': 'waits for an answer.',
  done: 'was told: “It is stored.”',
  unknown: 'was told: “Nobody knows whether it is stored.”',
};

export function Clients({ clients }: Moment) {
  return (
    <section aria-label="Clients">
      <h2>Clients</h2>
      <ul class="clients">
        {clients.map(({ value, replica, answer }) => (
          <li key={value}>
            <Dot value={value} />
            The client who asked replica {replica} to store {value} {ANSWERS[answer] ?? answer}
          </li>
        ))}
      </ul>
    </section>
  );
}

const COLOURS: ReadonlySet<string> = new Set(['blue', 'green', 'orange']);

/** A dot in the color that a value names, which makes the value easy to follow. Other entries have none. */
export function Dot({ value }: { readonly value: string }) {
  return COLOURS.has(value) ? <i class={`dot of-${value}`} aria-hidden="true" /> : null;
}
