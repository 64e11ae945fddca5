/**
 * Draws Paxos activity as a sequence diagram for the web console: replicas as lifelines, messages as arrows, and marks
 * for what was written and chosen. The diagram can be saved as SVG.
 *
 * Labels never overlap arrows or each other, however many messages cross: each event has its own row, and all labels
 * are in a column to the right of the lifelines.
 *
 * The input is a list of steps (protocol events, see step.ts), from the live cluster or the simulator. Only the
 * simulator reports steps of type `message`. Such a step is sent at `at` and delivered at `arrives`, which is null if
 * the message was lost.
 */
import { useRef } from 'preact/hooks';
import type { Step } from './step.js';

/** The distance from the first lifeline to the last, in px. With the labels, the narrow diagram fits on a phone. */
const LANES_WIDTH = { narrow: 120, wide: 360 };
const WIDE_SCREEN = '(min-width: 1150px)';
const LANE_WIDTH_MIN = 20;
const MARGIN = 16;
const ROW_HEIGHT = 20;
/** A generous average width of a label's characters. */
const CHARACTER_WIDTH = 6.8;
const ARROW_COLOR = '#4a8fd4';
const HEADING = 'replica and event';
/** The maximum number of marks and arrows in a diagram. The latest ones are kept. */
const SHOWN_MAX = 150;
const VISIBLE_MESSAGES = /^(prepare|promise|nack|accept|accepted|notice|fetch|chosen)$/;

/** The labels of the marks on a lifeline, by step type. Each follows the id of the replica. */
const NOTES: Readonly<Record<string, (step: Step) => string>> = {
  promised: ({ ballot }) => `promises ${ballot}`,
  leading: () => 'leads',
  durable: ({ slot }) => `has slot ${slot} on disk`,
  chosen: ({ slot }) => `knows slot ${slot} is chosen`,
  started: () => 'starts',
  stopped: () => 'is down',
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

/** A row of the diagram: a mark on a lifeline, the sending of a message, or its arrival. */
interface Row {
  readonly type: 'mark' | 'send' | 'arrival';
  readonly at: number;
  readonly step: Step;
}

/** Gives each event its own row, in time order. The time axis is not to scale. */
function rowsOf(steps: readonly Step[]): Row[] {
  const arrivals = steps.flatMap((step): Row[] =>
    typeof step.arrives === 'number' ? [{ type: 'arrival', at: step.arrives, step }] : [],
  );
  const others = steps.map(
    (step): Row => ({ type: step.type === 'message' ? 'send' : 'mark', at: step.at, step }),
  );
  // An arrival precedes the effects that it has at the same instant, but never its own sending.
  const isInstant = ({ at, step }: Row): boolean => at <= step.at;
  const delayed = arrivals.filter((row) => !isInstant(row));
  const instant = arrivals.filter(isInstant).map((row) => ({ ...row, at: row.step.at }));
  return [...delayed, ...others, ...instant].sort((a, b) => a.at - b.at);
}

function labelOf({ type, step }: Row): string {
  const { replica, from, to, message, slot, ballot } = step;
  if (type === 'mark') return `${replica} ${NOTES[step.type]?.(step)}`;
  if (type === 'arrival') return `${to} receives ${message} from ${from}`;
  return [`${from} → ${to}`, message, slot, ballot && `at ${ballot}`].filter(Boolean).join(' ');
}

export function SequenceDiagram({
  ids,
  steps,
}: {
  readonly ids: readonly number[];
  readonly steps: readonly Step[];
}) {
  const svg = useRef<SVGSVGElement>(null);
  const rows = rowsOf(selectVisibleSteps(steps));
  const lanesWidth = matchMedia(WIDE_SCREEN).matches ? LANES_WIDTH.wide : LANES_WIDTH.narrow;
  const laneWidth = Math.max(LANE_WIDTH_MIN, lanesWidth / Math.max(1, ids.length - 1));
  const x = (id: unknown): number => MARGIN + laneWidth * Math.max(0, ids.indexOf(Number(id)));
  /** The middle of a row. The heading is row -1. */
  const y = (index: number): number => ROW_HEIGHT * (index + 1.75);
  const labelsX = x(ids.at(-1)) + MARGIN;
  const labelLength = Math.max(HEADING.length, ...rows.map((row) => labelOf(row).length));
  const [width, height] = [labelsX + CHARACTER_WIDTH * labelLength, y(rows.length)];
  const save = ({ currentTarget }: { readonly currentTarget: HTMLAnchorElement }): void => {
    const text = svg.current === null ? '' : new XMLSerializer().serializeToString(svg.current);
    currentTarget.href = URL.createObjectURL(new Blob([text], { type: 'image/svg+xml' }));
  };
  const drawEvent = ({ type, step }: Row, index: number) => {
    if (type === 'arrival') return null;
    if (type === 'mark')
      return <circle cx={x(step.replica)} cy={y(index)} r={step.type === 'chosen' ? 5 : 3} />;
    const arrival = rows.findIndex((row) => row.type === 'arrival' && row.step === step);
    const [fromX, toX] = [x(step.from), x(step.to)];
    // The arrow of a message that was not delivered stays in its row, and stops short of its receiver.
    const [endX, endY] =
      arrival < 0 ? [toX - Math.sign(toX - fromX) * 8, y(index + 0.25)] : [toX, y(arrival)];
    return (
      <line
        class="arrow"
        x1={fromX}
        y1={y(index)}
        x2={endX}
        y2={endY}
        stroke={ARROW_COLOR}
        marker-end="url(#tip)"
        stroke-dasharray={arrival < 0 ? '4' : undefined}
      />
    );
  };
  return (
    <figure class="sequence-diagram">
      <figcaption class="help">
        Each vertical line is a replica, and time runs downward. A dashed arrow is a message that was not
        delivered.{' '}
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
          dominant-baseline="central"
        >
          <marker id="tip" refX="8" refY="4" markerWidth="8" markerHeight="8" orient="auto">
            <path d="M0 0 8 4 0 8z" fill={ARROW_COLOR} />
          </marker>
          {/* Stripes lead the eye from an event to its label. */}
          {rows.map(
            (_, index) =>
              index % 2 === 0 && <rect y={y(index - 0.5)} width="100%" height={ROW_HEIGHT} opacity="0.06" />,
          )}
          {ids.map((id) => (
            <g key={id}>
              <text x={x(id)} y={y(-1)} font-weight="bold" text-anchor="middle">
                {id}
              </text>
              <line x1={x(id)} x2={x(id)} y1={y(-0.5)} y2={height} stroke="#999" />
            </g>
          ))}
          <text x={labelsX} y={y(-1)} font-weight="bold">
            {HEADING}
          </text>
          {rows.map(drawEvent)}
          {rows.map((row, index) => (
            <text x={labelsX} y={y(index)} font-weight={row.step.type === 'chosen' ? 'bold' : 'normal'}>
              {labelOf(row)}
            </text>
          ))}
        </svg>
      </div>
    </figure>
  );
}
