/**
 * Draws Paxos activity as a sequence diagram for the web console: replicas as lifelines, messages as arrows, and marks
 * for what was written and chosen. The diagram can be saved as SVG.
 *
 * The input is a list of steps (protocol events, see step.ts), from the live cluster or the simulator. Only the
 * simulator reports steps of type `message`. Such a step is sent at `at` and delivered at `arrives`, which is null if
 * the message was lost.
 */
import { useRef } from 'preact/hooks';
import type { Step } from './step.js';

const LANE_WIDTH = 150;
const ROW_HEIGHT = 17;
/** The maximum number of marks and arrows in a diagram. The latest ones are kept. */
const SHOWN_MAX = 150;
const VISIBLE_MESSAGES = /^(prepare|promise|nack|accept|accepted|notice|fetch|chosen)$/;

/** The labels shown next to a replica's lifeline, by step type. */
const NOTES: Readonly<Record<string, (step: Step) => string>> = {
  promised: ({ ballot }) => `promises ${ballot}`,
  leading: () => 'leads',
  durable: ({ slot }) => `slot ${slot} on disk`,
  chosen: ({ slot }) => `slot ${slot} chosen ✓`,
  started: () => 'starts',
  stopped: () => 'is down ✕',
};

/**
 * A live cluster does not report messages, so this infers them. For example, `proposed` at replica 1 and `accepted` at
 * replica 2, for the same slot and ballot, imply an accept message from 1 to 2.
 */
function inferMessages(steps: readonly Step[]): Step[] {
  return steps.flatMap((step) => {
    // Makes a message to this step's replica from each step at another replica that caused this step.
    const arrow = (message: string, isCause: (each: Step) => boolean): Step[] =>
      steps
        .filter((each) => each.replica !== step.replica && isCause(each))
        .map((cause) => ({
          ...cause,
          type: 'message',
          message,
          from: cause.replica ?? 0,
          to: step.replica ?? 0,
          arrives: step.at,
        }));
    const { type, slot, ballot, votes = [] } = step;
    if (type === 'promised')
      return arrow('prepare', (each) => each.type === 'preparing' && each.ballot === ballot);
    if (type === 'accepted')
      return arrow(
        'accept',
        (each) => each.type === 'proposed' && each.slot === slot && each.ballot === ballot,
      );
    return arrow(
      'accepted',
      (each) => each.type === 'durable' && each.slot === slot && votes.includes(each.replica ?? 0),
    );
  });
}

/** Selects the marks and arrows to draw. A message that was retransmitted and lost repeatedly gets only one arrow. */
function selectVisibleSteps(all: readonly Step[]): Step[] {
  const steps = all
    .filter(({ type, message = '' }) => type !== 'message' || VISIBLE_MESSAGES.test(message))
    .slice(-8 * SHOWN_MAX);
  const isLive = all.every(({ type }) => type !== 'message');
  const lostMessages = new Set<string>();
  return [...steps, ...(isLive ? inferMessages(steps) : [])]
    .filter(({ type, message, from, to, slot, ballot, arrives }) => {
      if (type !== 'message') return type in NOTES;
      const name = [message, from, to, slot, ballot].join();
      // Keep every delivered message, but only the first lost copy of each. `add()` returns the set, which is truthy.
      return arrives !== null || (!lostMessages.has(name) && lostMessages.add(name));
    })
    .sort((a, b) => a.at - b.at)
    .slice(-SHOWN_MAX);
}

export function SequenceDiagram({
  ids,
  steps,
}: {
  readonly ids: readonly number[];
  readonly steps: readonly Step[];
}) {
  const svg = useRef<SVGSVGElement>(null);
  const visibleSteps = selectVisibleSteps(steps);
  // Each mark, send and arrival (`isEnd`) gets one row, in time order. The time axis is not to scale.
  const arrivals = visibleSteps.flatMap((step) =>
    typeof step.arrives === 'number' ? { at: step.arrives, step, isEnd: true } : [],
  );
  const rows = [...arrivals, ...visibleSteps.map((step) => ({ at: step.at, step, isEnd: false }))].sort(
    (a, b) => a.at - b.at,
  );
  const x = (id: unknown): number => 12 + LANE_WIDTH * ids.indexOf(Number(id));
  const y = (step: Step, isEnd = false): number =>
    ROW_HEIGHT * (2.5 + rows.findIndex((row) => row.step === step && row.isEnd === isEnd));
  const [width, height] = [LANE_WIDTH * ids.length, ROW_HEIGHT * (rows.length + 4)];
  const save = ({ currentTarget }: { readonly currentTarget: HTMLAnchorElement }): void => {
    const text = svg.current === null ? '' : new XMLSerializer().serializeToString(svg.current);
    currentTarget.href = URL.createObjectURL(new Blob([text], { type: 'image/svg+xml' }));
  };
  const draw = (step: Step) => {
    const { type, replica, from, to, message, slot, ballot, arrives } = step;
    if (type !== 'message')
      return (
        <text x={x(replica) - 4} y={y(step) + 4} font-weight={type === 'chosen' ? 'bold' : 'normal'}>
          ● {NOTES[type]?.(step)}
        </text>
      );
    const hasArrived = typeof arrives === 'number';
    // The arrow of a lost message stops short of its receiver.
    const [endX, endY] = hasArrived
      ? [x(to), y(step, true)]
      : [x(from) + 0.8 * (x(to) - x(from)), y(step) + ROW_HEIGHT];
    return (
      <g>
        <line
          x1={x(from)}
          y1={y(step)}
          x2={endX}
          y2={endY}
          stroke="#4a8fd4"
          marker-end="url(#tip)"
          stroke-dasharray={hasArrived ? '' : '4'}
        />
        <text x={x(from) + 6} y={y(step)} font-style="italic">
          {[message, slot, ballot && `at ${ballot}`].filter(Boolean).join(' ')}
        </text>
      </g>
    );
  };
  return (
    <figure class="sequence-diagram">
      <figcaption class="help">
        Time runs downward. A dashed arrow is a message that was not delivered.{' '}
        <a href="#" download="kvd-run.svg" onClick={save}>
          Save as SVG
        </a>
      </figcaption>
      <div class="board" role="group" aria-label="Sequence diagram" tabIndex={0}>
        <svg
          ref={svg}
          width={width}
          height={height}
          fill="currentColor"
          font-family="sans-serif"
          font-size="12"
        >
          <marker id="tip" refX="8" refY="4" markerWidth="8" markerHeight="8" orient="auto">
            <path d="M0 0 8 4 0 8z" fill="#4a8fd4" />
          </marker>
          {ids.map((id) => (
            <g key={id}>
              <text x={x(id) - 8} y={ROW_HEIGHT} font-weight="bold">
                replica {id}
              </text>
              <line x1={x(id)} x2={x(id)} y1={1.5 * ROW_HEIGHT} y2={height} stroke="#999" />
            </g>
          ))}
          {visibleSteps.map(draw)}
        </svg>
      </div>
    </figure>
  );
}
