/** The clock by which a mirror hides expired keys. */
import { test } from 'tap';
import { ElapsedClock } from '../src/mirror/elapsed-clock.js';

test('a sleep counts as elapsed time, and a wall clock that is set does not', async (t) => {
  const machine = { monotonicMs: 0, wallMs: 1_800_000_000_000, uptimeMs: 5_000 };
  let jumps = 0;
  const clock = new ElapsedClock(() => (jumps += 1), {
    monotonicMs: () => machine.monotonicMs,
    wallMs: () => machine.wallMs,
    uptimeMs: () => machine.uptimeMs,
  });
  const after = (monotonicMs: number, wallMs: number, uptimeMs: number): number[] => {
    machine.monotonicMs += monotonicMs;
    machine.wallMs += wallMs;
    machine.uptimeMs += uptimeMs;
    return [clock.nowMs(), jumps];
  };
  t.same(after(0, 0, 0), [0, 0]);
  t.same(after(500, 500, 500), [500, 0]);
  t.same(after(0, 3_600_000, 0), [500, 1], 'the wall clock is set');
  t.same(after(0, 60_300, 60_000), [60_800, 2], 'the machine sleeps');
  t.same(after(0, -3_600_000, 10_000), [69_800, 3], 'both at once');
});
