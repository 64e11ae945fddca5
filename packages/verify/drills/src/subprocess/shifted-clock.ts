/**
 * Shifts the wall clock of a kvd process, for the drill clock-jump. It is loaded before kvd's own code (NODE_OPTIONS
 * --import), and polls a file for the clock offset in ms. The monotonic clock and timers are unaffected, as when an
 * administrator sets the clock. It does nothing unless its environment variable is set.
 */
import { readFileSync } from 'node:fs';
import process from 'node:process';

const POLL_MS = 25;
const file = process.env.KVCTL_DRILL_CLOCK_FILE;

if (file !== undefined && file !== '') shiftClock(file);

function shiftClock(offsetFile: string): void {
  const SystemDate = globalThis.Date;
  let offsetMs = 0;
  const read = (): void => {
    try {
      offsetMs = Number(readFileSync(offsetFile, 'utf8')) || 0;
    } catch {
      // The file is being written. The next read finds it.
    }
  };
  read();
  setInterval(read, POLL_MS).unref();
  globalThis.Date = new Proxy(SystemDate, {
    construct: (target, args: unknown[], newTarget) =>
      Reflect.construct(target, args.length === 0 ? [target.now() + offsetMs] : args, newTarget) as object,
    apply: (target) => new target(target.now() + offsetMs).toString(),
    get: (target, name, receiver) =>
      name === 'now' ? () => target.now() + offsetMs : (Reflect.get(target, name, receiver) as unknown),
  });
}
