/** A small inline line chart. */

/** The vertical axis runs from 0 to the highest value, but at least to `minScale`, so that small values look small. */
export function Sparkline({
  values,
  minScale,
}: {
  readonly values: readonly number[];
  readonly minScale: number;
}) {
  const width = 72;
  const height = 20;
  const highest = Math.max(minScale, ...values);
  const points = values
    .map(
      (value, i) =>
        `${(i / Math.max(1, values.length - 1)) * width},${height - (value / highest) * (height - 2) - 1}`,
    )
    .join(' ');
  return (
    <svg
      class="sparkline"
      viewBox={`0 0 ${width} ${height}`}
      width={width}
      height={height}
      aria-hidden="true"
    >
      <polyline points={points} />
    </svg>
  );
}
