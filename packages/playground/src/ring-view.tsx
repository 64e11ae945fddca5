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
import { move } from './session.js';

const RADIUS = 125;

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
  const coordinatesOf = (id: number): readonly [number, number] => {
    const angle = (2 * Math.PI * (id - 1)) / replicas.length;
    return [RADIUS * Math.sin(angle), -RADIUS * Math.cos(angle)];
  };
  /** Messages queue up in front of their receiver, oldest first. Each direction uses its own side of the link. */
  const positionStyleOf = (message: InFlightMessage): Record<string, string> => {
    const [[x, y], [toX, toY]] = [coordinatesOf(message.from), coordinatesOf(message.to)];
    const [dx, dy] = [toX - x, toY - y];
    const length = Math.hypot(dx, dy);
    const earlierCount = inFlight.filter(
      ({ from, to, id }) => from === message.from && to === message.to && id < message.id,
    ).length;
    // Both are fractions of the link's length. The oldest message is 46 px from the receiver, each newer one 20 px
    // further back, and all are 11 px to the side of the link.
    const [along, aside] = [Math.max(0.25, 1 - (46 + 20 * earlierCount) / length), 11 / length];
    return {
      // The sender's position, for the style sheet.
      '--from': `${x}px ${y}px`,
      translate: `${x + along * dx - aside * dy}px ${y + along * dy + aside * dx}px`,
    };
  };
  return (
    <svg class="ring" viewBox="-170 -165 340 330" aria-hidden="true">
      {replicas.flatMap(({ id, cutFrom }) =>
        // Ids start at 1, so these are the replicas with higher ids, and each link is drawn once.
        replicas.slice(id).map((other) => (
          <g
            key={`${id}.${other.id}`}
            class={cutFrom.includes(other.id) ? 'link cut' : 'link'}
            onClick={() => move(`cut.${id}.${other.id}`)}
          >
            <path d={`M${coordinatesOf(id).join()} ${coordinatesOf(other.id).join()}`} />
            <path class="hit-area" d={`M${coordinatesOf(id).join()} ${coordinatesOf(other.id).join()}`} />
          </g>
        )),
      )}
      {replicas.map(({ id, state, promised }) => (
        <g key={id} class={`replica ${state}`} transform={`translate(${coordinatesOf(id).join()})`}>
          <circle r="30" />
          <text class="number" y="-1">
            {id}
          </text>
          <text y="15">{state === 'follows' ? promised : (STATE_LABELS[state] ?? state)}</text>
        </g>
      ))}
      {inFlight.map((message) => (
        <g
          key={message.id}
          class={`message ${message.type} ${message.isHeld ? 'held' : ''}`}
          style={positionStyleOf(message)}
          onClick={() => move(moveOf('pass', message, view))}
        >
          <title>{message.description}</title>
          <circle r="10" />
          <text y="4">{PHASE_LABELS[message.type] ?? '·'}</text>
        </g>
      ))}
    </svg>
  );
}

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

export function ReplicasView({ view: { replicas, stalled } }: { readonly view: GameSnapshot }) {
  return (
    <section aria-label="Replicas">
      <h2>Replicas</h2>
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
              </details>
            </li>
          );
        })}
      </ol>
    </section>
  );
}
