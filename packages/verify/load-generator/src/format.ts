/** Formats numbers and durations for the output of benchmarks and drills (fault tests of a real cluster). */

/** As in `1,200`. */
export function formatNumber(value: number): string {
  return value.toLocaleString('en');
}

/** As in `1.2 s`. */
export function formatSeconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}
