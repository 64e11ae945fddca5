/** Shows a progress bar with the remaining time on stderr, and times commands. */

/** The rate cannot be estimated before this much time has elapsed. */
const ELAPSED_MS_MIN = 500;

/**
 * Runs `work` with a bar, if stderr is a terminal. It shows nothing while `total` is 0, which means unknown.
 *
 * @param label a word for the work, as in 'loading'
 * @param unit the unit of its numbers, as in 'keys'. Empty: numbers are not shown.
 */
export async function withProgress<T>(
  label: string,
  unit: string,
  work: (show: (done: number, total: number) => void) => Promise<T>,
): Promise<T> {
  if (!process.stderr.isTTY) return work(() => undefined);
  const { SingleBar } = (await import('cli-progress')).default;
  const numbers = unit === '' ? '' : ` {value}/{total} ${unit}`;
  const bar = new SingleBar({
    stream: process.stderr,
    format: `${label} [{bar}] {percentage}%${numbers}{left}`,
  });
  let startMs: number | undefined;
  try {
    return await work((done, total) => {
      if (total === 0) return;
      if (startMs === undefined) bar.start(total, 0, { left: '' });
      startMs ??= performance.now();
      const left = timeLeft(done, total, performance.now() - startMs);
      bar.update(Math.min(done, total), { left: left && `, ${left} left` });
    });
  } finally {
    bar.stop();
  }
}

/** The time left, as in '12 s' or '3 min 20 s'. Empty when the work is done or no estimate is possible yet. */
function timeLeft(done: number, total: number, elapsedMs: number): string {
  if (done <= 0 || done >= total || elapsedMs < ELAPSED_MS_MIN) return '';
  const seconds = Math.ceil((elapsedMs * (total - done)) / done / 1_000);
  if (seconds < 60) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min ${seconds % 60} s`;
  return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** Returns a function that gives the elapsed time, in ms and as text such as '1.2 s'. */
export function stopwatch(): () => [ms: number, text: string] {
  const startMs = performance.now();
  return () => {
    const ms = Math.round(performance.now() - startMs);
    return [ms, `${(ms / 1000).toFixed(1)} s`];
  };
}
