/** How the agreed clock is confirmed while one machine's clock is wrong (EXPIRY.md, X5). */
import { test } from 'tap';
import { AgreedClock } from '../src/time/agreed-clock.js';

const HOUR = 3_600_000;

/** Returns a function that lets time pass, and then returns the clock's error and trust, given the peers' errors. */
function clockWithError(
  errorMs: number,
): (peerErrorsMs: readonly number[], afterMs?: number) => [number, string] {
  let trueMs = 100 * HOUR;
  let peers: readonly number[] = [];
  const skewMs = (): number | null => {
    const [first, second] = peers;
    if (first === undefined) return null;
    if (second === undefined) return (errorMs - first) / 2;
    return errorMs - ([errorMs, first, second].sort((a, b) => a - b)[1] as number);
  };
  const clock = new AgreedClock(
    skewMs,
    { wallMs: () => trueMs + errorMs, monotonicMs: () => trueMs },
    () => peers.length,
  );
  return (peerErrorsMs, afterMs = 20) => {
    peers = peerErrorsMs;
    clock.nowMs();
    trueMs += afterMs;
    return [clock.nowMs() - trueMs, clock.trust];
  };
}

test('a machine that starts an hour ahead is outvoted as soon as it hears from its peers', async (t) => {
  const hear = clockWithError(HOUR);
  t.same(hear([]), [HOUR, 'unchecked']);
  t.same(hear([0]), [0, 'disputed']);
  t.same(hear([0, 0]), [0, 'confirmed']);
  t.same(hear([0], HOUR), [0, 'confirmed'], 'its confirmed clock breaks the tie');
  t.same(hear([], 60_000), [0, 'confirmed']);
  t.same(hear([], HOUR), [HOUR, 'unchecked'], 'it may have been suspended');
});

test('a right clock is not dragged along by its only remaining peer', async (t) => {
  const hear = clockWithError(0);
  t.same(hear([HOUR]), [0, 'disputed']);
  t.same(hear([0]), [0, 'confirmed']);
  t.same(hear([HOUR], HOUR), [0, 'confirmed']);
  t.same(hear([-HOUR], HOUR), [0, 'confirmed']);
  t.same(hear([], HOUR), [0, 'confirmed']);
});

test('a small correction never gives a later event an earlier time', async (t) => {
  let [trueMs, skewMs, latestMs] = [100 * HOUR, 0, 0];
  const clock = new AgreedClock(() => skewMs, {
    wallMs: () => Math.floor(trueMs),
    monotonicMs: () => trueMs,
  });
  for (skewMs of [0, -3, 4, 400, -50, 0]) {
    let setbacks = 0;
    for (let tick = 0; tick < 2_000; tick++) {
      trueMs += 0.3;
      for (const timeMs of [clock.peekMs(), clock.nowMs()]) {
        if (timeMs < latestMs) setbacks += 1;
        latestMs = timeMs;
      }
    }
    t.same([setbacks, Math.abs(latestMs - (trueMs - skewMs)) <= 1], [0, true], `a skew of ${skewMs} ms`);
  }
});

test('a time that was never checked, or many small corrections, do not keep the clock ahead', async (t) => {
  const hear = clockWithError(400);
  t.same(hear([]), [400, 'unchecked']);
  t.same(hear([0, 0]), [0, 'confirmed']);
  for (let peerMs = -400; peerMs > -4_000; peerMs -= 400)
    t.ok(hear([peerMs, peerMs])[0] - peerMs < 500, `peers at ${peerMs} ms`);
});
