/** Measurement loops that run in this process. */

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
