/** Measurement loops that run in this process. */
import { median } from './statistics.js';

/** The user and system CPU time of all threads of this process since it started. */
export function ownCpuUs(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

/** Keeps `inFlight` operations running for `seconds`. Each receives its sequence number. */
export async function closedLoop(
  inFlight: number,
  seconds: number,
  operation: (sequence: number) => Promise<unknown>,
): Promise<{ readonly count: number; readonly perSecond: number }> {
  const startMs = performance.now();
  let count = 0;
  const worker = async (): Promise<void> => {
    while (performance.now() < startMs + seconds * 1000) await operation(count++);
  };
  await Promise.all(Array.from({ length: inFlight }, worker));
  return { count, perSecond: Math.round((count * 1000) / (performance.now() - startMs)) };
}

/**
 * Compares kvd's own implementation of a task (such as a codec) with a third-party library's. Returns the median CPU
 * time per call of each, in µs. Both functions are synchronous. They run in alternation, so that other load on the
 * machine affects both alike. An extra first round warms them up.
 */
export function compareCpuTime(
  functions: { readonly kvd: () => unknown; readonly library: () => unknown },
  rounds: number,
  callsPerRound: number,
): { readonly kvd: number; readonly library: number } {
  const samples = { kvd: [] as number[], library: [] as number[] };
  for (let round = 0; round <= rounds; round++) {
    for (const name of ['kvd', 'library'] as const) {
      const run = functions[name];
      const beforeUs = ownCpuUs();
      for (let call = 0; call < callsPerRound; call++) run();
      if (round > 0) samples[name].push((ownCpuUs() - beforeUs) / callsPerRound);
    }
  }
  return { kvd: median(samples.kvd), library: median(samples.library) };
}
