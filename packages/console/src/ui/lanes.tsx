/**
 * Sequence diagram components: replicas as side-by-side lanes, and messages as arrows between them. Lane 0 is the
 * client.
 */

/** The horizontal position of a lane, in percent. */
function middle(id: number, ids: readonly number[]): number {
  return ((Math.max(0, ids.indexOf(id)) + 0.5) / ids.length) * 100;
}

interface LaneNamesProps {
  readonly ids: readonly number[];
  readonly height: number;
  readonly baseline: number;
}

export function LaneNames({ ids, height, baseline }: LaneNamesProps) {
  return (
    <div class="lanes names" aria-hidden="true">
      <svg width="100%" height={height}>
        {ids.map((id) => (
          <text key={id} x={`${middle(id, ids)}%`} y={baseline}>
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
  /** Those of `to` that the message has not reached. */
  readonly lost?: readonly number[];
  readonly underWay?: readonly number[];
}

export function Arrows({ ids, from, to, lost = [], underWay = [] }: ArrowsProps) {
  const start = middle(from, ids);
  const x = (id: number): string => `${middle(id, ids)}%`;
  /** How far the message traveled toward that replica. */
  const reached = (id: number): string => {
    const share = lost.includes(id) ? 0.7 : underWay.includes(id) ? 0.75 : 1;
    return `${start + (middle(id, ids) - start) * share}%`;
  };
  return (
    <div class="lanes" aria-hidden="true">
      <svg>
        {ids.map((id) => (
          <line key={id} class="lifeline" x1={x(id)} x2={x(id)} y1="0" y2="100%" />
        ))}
        {to.map((id) => (
          <line key={id} class="arrow" x1={x(from)} x2={reached(id)} y1="50%" y2="50%" />
        ))}
        {to.map((id) =>
          lost.includes(id) ? (
            <text key={id} class="lost" x={reached(id)} y="50%" dy="5">
              ✕
            </text>
          ) : (
            <circle key={id} class="end" cx={reached(id)} cy="50%" r="4" />
          ),
        )}
        <circle class="sender" cx={x(from)} cy="50%" r="6" />
      </svg>
    </div>
  );
}
