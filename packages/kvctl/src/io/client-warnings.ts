/** Catches the process warnings of the client library, so that a command can report them in kvctl's own format. */
import { setImmediate } from 'node:timers/promises';

/** Returns the result of `action`, and the messages of the warnings about jobs that it has caused. */
export async function withJobWarnings<T>(
  action: () => Promise<T>,
): Promise<{ readonly result: T; readonly warnings: readonly string[] }> {
  const warnings: string[] = [];
  // Node.js prints warnings from a listener of its own.
  const printers = process.listeners('warning');
  const onWarning = (warning: Error): void => {
    if (warning.name === 'KvdJobWarning') warnings.push(warning.message);
    else for (const print of printers) print(warning);
  };
  process.removeAllListeners('warning').on('warning', onWarning);
  try {
    const result = await action();
    // A warning is emitted in the next tick.
    await setImmediate();
    return { result, warnings };
  } finally {
    process.off('warning', onWarning);
    for (const print of printers) process.on('warning', print);
  }
}
