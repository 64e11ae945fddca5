import { test } from 'tap';
import { Ticker } from '../src/time/ticker.js';

/** Waits for `wanted` timer firings. Returns the scheduled delay and the number of ticks of each. */
function firings(
  isQuiet: (firing: number) => boolean,
  wanted: number,
): Promise<(readonly [number, number])[]> {
  return new Promise((resolve) => {
    const dues: number[] = [];
    const ticks: number[] = [];
    const meter = { sample: (dueMs: number) => void dues.push(dueMs) };
    const replica = {
      get isIdle() {
        return isQuiet(dues.length);
      },
      tick: () => {
        ticks[dues.length - 1] = (ticks[dues.length - 1] ?? 0) + 1;
        if (dues.length <= wanted) return;
        ticker.stop();
        resolve(dues.slice(0, wanted).map((due, i) => [due, ticks[i] ?? 0] as const));
      },
    };
    const ticker = new Ticker(5, replica, [meter]);
    ticker.start();
  });
}

test('the ticker ticks once per interval, or twice every second interval while the replica is quiet', async (t) => {
  t.strictSame(await firings(() => false, 3), [
    [5, 1],
    [5, 1],
    [5, 1],
  ]);
  const found = await firings((firing) => firing >= 1 && firing < 3, 5);
  t.strictSame(found, [
    [5, 1],
    [10, 2],
    // A request has arrived in the meantime.
    [10, 1],
    [5, 1],
    [5, 1],
  ]);
});

test('the ticker does not tick after stop()', async (t) => {
  let ticks = 0;
  const replica = { isIdle: false, tick: () => void (ticks += 1) };
  const ticker = new Ticker(1, replica, []);
  ticker.start();
  ticker.stop();
  await new Promise((resolve) => setTimeout(resolve, 20));
  t.equal(ticks, 0);
});
