/**
 * The playground's views of a simulated cluster: the replicas drawn as a ring with the in-flight messages between them,
 * and lists of the messages and replicas with buttons.
 *
 * Each click makes a *move*, written as words separated by dots (game.ts). For example, `kill.2` kills replica 2,
 * `cut.1.2` cuts or restores a link, and `pass.accept.1.2` delivers the oldest accept from replica 1 to replica 2.
 */
import { STATE_LABELS } from '@kvd/console';
import { messageNameOf, type GameSnapshot } from './game.js';
import type { InFlightMessage } from './messages.js';
import {
  linkEnds,
  MESSAGE_RADIUS,
  messagePositions,
  type Point,
  REPLICA_RADIUS,
  replicaPosition,
} from './ring-layout.js';
import { move } from './session.js';

/**
 * Returns the move that applies `verb` to this particular message. If older messages have the same type, sender and
 * receiver, the move ends with the number of them to skip.
 */
function moveOf(verb: string, message: InFlightMessage, { inFlight }: GameSnapshot): string {
  const skipped = inFlight.filter((each) => messageNameOf(each) === messageNameOf(message)).indexOf(message);
  return `${verb}.${messageNameOf(message)}${skipped > 0 ? `.${skipped}` : ''}`;
}

/** `name` is the move to make. `target` tells screen readers what the button acts on. */
function MoveButton({
  name,
  label,
  target,
}: {
  readonly name: string;
  readonly label: string;
  readonly target: string;
}) {
  return (
    <button type="button" aria-label={`${label}: ${target}`} onClick={() => move(name)}>
      {label}
    </button>
  );
}

/**
 * The ring, for mouse and touch input: a click delivers a message, or cuts or restores a link. The lists next to it
 * offer the same actions.
 */
export function RingView({ view }: { readonly view: GameSnapshot }) {
  const { replicas, inFlight } = view;
  const positionOf = (id: number): Point => replicaPosition(id, replicas.length);
  const positions = messagePositions(inFlight, replicas.length);
  const omitted = inFlight.length - positions.size;
  return (
    <div aria-hidden="true">
      <svg class="ring" viewBox="-170 -172 340 330">
        {replicas.flatMap(({ id, cutFrom }) =>
          // Ids start at 1, so these are the replicas with higher ids, and each link is drawn once.
          replicas.slice(id).map((other) => {
            const [[x1, y1], [x2, y2]] = linkEnds(id, other.id, replicas.length);
            return (
              <g
                key={`${id}.${other.id}`}
                class={cutFrom.includes(other.id) ? 'link cut' : 'link'}
                onClick={() => move(`cut.${id}.${other.id}`)}
              >
                <line x1={x1} y1={y1} x2={x2} y2={y2} />
                <line class="hit-area" x1={x1} y1={y1} x2={x2} y2={y2} />
              </g>
            );
          }),
        )}
        {replicas.map(({ id, state, promised }) => (
          <g key={id} class={`replica ${state}`} transform={`translate(${positionOf(id).join()})`}>
            <circle r={REPLICA_RADIUS} />
            <text class="number" y="-5">
              {id}
            </text>
            <text y="13">{state === 'follows' ? promised : (STATE_LABELS[state] ?? state)}</text>
          </g>
        ))}
        {[...positions].map(([message, position]) => (
          <g
            key={message.id}
            class={`message ${message.type} ${message.isHeld ? 'held' : ''}`}
            // The style sheet animates a new message from `--from`, the position of its sender.
            style={{ '--from': cssOf(positionOf(message.from)), translate: cssOf(position) }}
            onClick={() => move(moveOf('pass', message, view))}
          >
            <title>{message.description}</title>
            <circle r={MESSAGE_RADIUS} />
            <text y="3.5">{PHASE_LABELS[message.type] ?? '·'}</text>
          </g>
        ))}
      </svg>
      <p class="help ring-note">
        {omitted > 0 &&
          `The ring has space for ${positions.size} of the ${inFlight.length} messages. All are listed below.`}
      </p>
    </div>
  );
}

const cssOf = ([x, y]: Point): string => `${x}px ${y}px`;

/** The phase names popularized by "Paxos Made Simple". */
const PHASE_LABELS: Readonly<Record<string, string>> = {
  prepare: '1a',
  promise: '1b',
  accept: '2a',
  accepted: '2b',
  nack: 'no',
  notice: '✓',
};

export function MessagesView({ view }: { readonly view: GameSnapshot }) {
  return (
    <section aria-label="Messages">
      <h2>Messages in flight</h2>
      {view.inFlight.length === 0 && <p class="help">No messages are in flight.</p>}
      <ol class="rows">
        {view.inFlight.map((message) => {
          const { id, from, to, type, description, isHeld } = message;
          const verbs = {
            pass: 'Deliver',
            drop: 'Drop',
            double: 'Duplicate',
            hold: isHeld ? 'Release' : 'Hold',
          };
          return (
            <li key={id}>
              <p>
                <b>
                  {from} → {to} {type}
                </b>{' '}
                {description}
              </p>
              {Object.entries(verbs).map(([verb, label]) => (
                <MoveButton
                  key={verb}
                  name={moveOf(verb, message, view)}
                  label={label}
                  target={`${type} from ${from} to ${to}`}
                />
              ))}
            </li>
          );
        })}
      </ol>
    </section>
  );
}

export function ReplicasView({ view: { replicas, stalled, quorums } }: { readonly view: GameSnapshot }) {
  return (
    <section aria-label="Replicas">
      <h2>Replicas</h2>
      <p class="help">
        Choosing a value takes {quorums.accept} of {quorums.voters} votes (the accept quorum). An election
        takes {quorums.prepare}.
      </p>
      <ol class="rows">
        {replicas.map(({ id, state, cutFrom }) => {
          const target = `replica ${id}`;
          const button = ([verb, label]: readonly [string, string]) => (
            <MoveButton key={verb} name={`${verb}.${id}`} label={label} target={target} />
          );
          const moreActions = {
            pause: state === 'is paused' ? 'Resume' : 'Pause',
            stall: stalled.includes(id) ? 'Resume disk' : 'Stall disk',
            wipe: 'Wipe disk',
          };
          return (
            <li key={id}>
              <b>{id}</b>
              {Object.entries(
                state === 'down'
                  ? { start: 'Start' }
                  : { put: 'Put', get: 'Get', stand: 'Campaign', kill: 'Kill' },
              ).map(button)}
              <details>
                <summary aria-label={`More: ${target}`}>More</summary>
                {Object.entries(moreActions).map(button)}
                {replicas.map(
                  (other) =>
                    other.id !== id && (
                      <MoveButton
                        key={other.id}
                        name={`cut.${id}.${other.id}`}
                        label={`${cutFrom.includes(other.id) ? 'Restore' : 'Cut'} link to ${other.id}`}
                        target={target}
                      />
                    ),
                )}
                {state === 'leads' &&
                  replicas.map((_, index) => (
                    <MoveButton
                      key={index}
                      name={`quorum.${id}.${index + 1}`}
                      label={`Set accept quorum to ${index + 1}`}
                      target={target}
                    />
                  ))}
              </details>
            </li>
          );
        })}
      </ol>
    </section>
  );
}
