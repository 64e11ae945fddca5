import { test } from 'tap';
import { createStalenessClock } from '../src/time/staleness-clock.js';

test('a pause counts if either clock notices it, and setting the wall clock back takes nothing away', async (t) => {
  const at = { steadyMs: 0, wallMs: 1_700_000_000_000 };
  const read = createStalenessClock(
    () => at.steadyMs,
    () => Math.floor(at.wallMs),
  );
  const elapsed = (steadyMs: number, wallMs: number): number => {
    const beforeMs = read();
    at.steadyMs += steadyMs;
    at.wallMs += wallMs;
    return read() - beforeMs;
  };
  t.equal(elapsed(0, 5), 5);
  t.equal(elapsed(100, -3_600_000), 100);
  t.equal(elapsed(100, 900), 900);
  for (let i = 0; i < 4; i += 1) t.equal(elapsed(0.25, 0.25), 0.25, 'rounding is not a step');
});
