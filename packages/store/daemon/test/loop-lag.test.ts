import { test } from 'tap';
import { LoopLag } from '../src/metrics/loop-lag.js';

test('event loop lag is the delay of a sample, and stays visible to every scraper for one to two minutes', (t) => {
  let nowMs = 1_000;
  const told: number[] = [];
  const lag = new LoopLag((seconds) => told.push(seconds), nowMs);
  t.strictSame(lag.recent(), { p50: 0, p99: 0, max: 0 }, 'nothing was looked at yet');
  for (let i = 0; i < 99; i += 1) lag.sample(50, (nowMs += 50));
  lag.sample(50, (nowMs += 250));
  t.strictSame([told.length, told[0], told[99]], [100, 0, 0.2]);
  for (const who of ['one scraper', 'another scraper']) {
    const { p50, p99, max } = lag.recent();
    t.ok(p50 < 0.001, `half of them in time: ${p50} s`);
    t.ok(p99 < 0.001, `99 of 100: ${p99} s`);
    t.ok(Math.abs(max - 0.2) < 0.002, `${who} sees one 200 ms late: ${max} s`);
  }
  for (let i = 0; i < 60; i += 1) lag.sample(1_000, (nowMs += 1_000));
  t.ok(lag.recent().max > 0.19, 'a minute later still');
  for (let i = 0; i < 120; i += 1) lag.sample(1_000, (nowMs += 1_000));
  t.ok(lag.recent().max < 0.001, 'and then no longer');
  t.end();
});
