/**
 * Sequence diagram components: replicas as side-by-side lanes, and messages as arrows between them. Lane 0 is the
 * client.
 */

/** The horizontal position of a lane, in percent. */
function laneCenter(id: number, ids: readonly number[]): number {
  return ((Math.max(0, ids.indexOf(id)) + 0.5) / ids.length) * 100;
}

interface LaneNamesProps {
  /** The replica id of each lane, from left to right. 0 is the client. */
  readonly ids: readonly number[];
  readonly height: number;
  /** The vertical position of the labels, in pixels. */
  readonly baseline: number;
}

export function LaneNames({ ids, height, baseline }: LaneNamesProps) {
  return (
    <div class="lanes names" aria-hidden="true">
      <svg width="100%" height={height}>
        {ids.map((id) => (
          <text key={id} x={`${laneCenter(id, ids)}%`} y={baseline}>
            {id === 0 ? 'client' : id}
          </text>
        ))}
      </svg>
    </div>
  );
}

interface ArrowsProps {
  readonly ids: readonly number[];
  readonly from: number;
  readonly to: readonly number[];
  /** The receivers in `to` for which the message was lost. */
  readonly lost?: readonly number[];
  /** The receivers in `to` to which the message is still in flight. */
  readonly underWay?: readonly number[];
}

/** One row of the diagram: a message from lane `from` to each lane in `to`. */
export function Arrows({ ids, from, to, lost = [], underWay = [] }: ArrowsProps) {
  const start = laneCenter(from, ids);
  const x = (id: number): string => `${laneCenter(id, ids)}%`;
  /** How far the message traveled toward that replica. */
  const arrowEnd = (id: number): string => {
    const fraction = lost.includes(id) ? 0.7 : underWay.includes(id) ? 0.75 : 1;
    return `${start + (laneCenter(id, ids) - start) * fraction}%`;
  };
  return (
    <div class="lanes" aria-hidden="true">
      <svg>
        {ids.map((id) => (
          <line key={id} class="lifeline" x1={x(id)} x2={x(id)} y1="0" y2="100%" />
        ))}
        {to.map((id) => (
          <line key={id} class="arrow" x1={x(from)} x2={arrowEnd(id)} y1="50%" y2="50%" />
        ))}
        {to.map((id) =>
          lost.includes(id) ? (
            <text key={id} class="lost" x={arrowEnd(id)} y="50%" dy="5">
              ✕
            </text>
          ) : (
            <circle key={id} class="end" cx={arrowEnd(id)} cy="50%" r="4" />
          ),
        )}
        <circle class="sender" cx={x(from)} cy="50%" r="6" />
      </svg>
    </div>
  );
}
