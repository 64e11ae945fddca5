/** Tests how SteadyClock measures elapsed time, with fake system clocks that the test advances. */
import t from 'tap';
import { SteadyClock } from '../src/steady-clock.js';

function setUp(uptimeStepMs = 10) {
  const at = { monotonicMs: 5_000, wallMs: 1_700_000_000_000, uptimeMs: 900_123 };
  const clock = new SteadyClock({
    monotonicMs: () => at.monotonicMs,
    wallMs: () => at.wallMs,
    uptimeMs: () => Math.floor(at.uptimeMs / uptimeStepMs) * uptimeStepMs,
  });
  const beganMs = clock.now();
  const pass = (ms: number): void => {
    at.monotonicMs += ms;
    at.wallMs += ms;
    at.uptimeMs += ms;
  };
  /** Simulates a suspend on Linux, during which the monotonic clock stops. */
  const sleep = (ms: number): void => {
    at.wallMs += ms;
    at.uptimeMs += ms;
  };
  return { at, pass, sleep, passed: () => clock.now() - beganMs };
}

t.test('setting the wall clock forward or back does not change the time', async (t) => {
  const { at, pass, passed } = setUp();
  for (const ms of [3_600_000, -7_200_000, 400, -400]) {
    at.wallMs += ms;
    t.equal(passed(), 0, `${ms} ms`);
  }
  pass(1_234.5);
  t.equal(passed(), 1_234, 'whole ms, which may go into a message');
});

t.test('every system suspend counts as elapsed time', async (t) => {
  const { pass, sleep, passed } = setUp();
  pass(100);
  sleep(60_000);
  t.ok(Math.abs(passed() - 60_100) <= 10, `${passed()}`);
  pass(50);
  sleep(8_000);
  t.ok(Math.abs(passed() - 68_150) <= 10, `${passed()}`);
  sleep(200);
  t.ok(Math.abs(passed() - 68_350) <= 10, `${passed()} after a short one`);
});

t.test(
  'a suspend is counted within a second, even if the wall clock was set back by the same amount',
  async (t) => {
    const { at, pass, sleep, passed } = setUp();
    sleep(60_000);
    at.wallMs -= 60_000;
    pass(1_000);
    t.ok(Math.abs(passed() - 61_000) <= 10, `${passed()}`);
  },
);

t.test('an uptime with one-second resolution is not mistaken for a suspend', async (t) => {
  const { at, pass, sleep, passed } = setUp(1_000);
  for (let i = 1; i <= 50; i += 1) {
    pass(330);
    at.wallMs += i % 2 === 0 ? 100 : -100;
    t.equal(passed(), 330 * i);
  }
  sleep(5_000);
  t.ok(Math.abs(passed() - 21_500) < 1_000, `${passed()}`);
});

t.test('without an uptime the monotonic clock is used', async (t) => {
  for (const uptimeMs of [
    null,
    () => {
      throw new Error('EACCES');
    },
  ]) {
    let nowMs = 7;
    const clock = new SteadyClock({ monotonicMs: () => nowMs, wallMs: () => nowMs * 2, uptimeMs });
    t.equal(clock.now(), 7);
    nowMs += 10_000;
    t.equal(clock.now(), 10_007);
  }
});
