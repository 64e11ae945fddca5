import { test } from 'tap';
import { RetransmitTimer } from '../src/retransmit-timer.js';

/** Returns the number of ticks until the next retransmission. */
function ticksOf(patience: RetransmitTimer): number {
  let ticks = 1;
  while (!patience.tick()) ticks += 1;
  return ticks;
}

test('without a response, the timeout doubles each time, up to a limit', async (t) => {
  const patience = new RetransmitTimer(10);
  const waits = Array.from({ length: 8 }, () => ticksOf(patience));
  t.strictSame(waits, [10, 20, 40, 80, 160, 320, 320, 320]);
});

test('after a slow response, the next timeout is twice the measured round-trip time', async (t) => {
  const patience = new RetransmitTimer(10);
  for (let tick = 0; tick < 8; tick++) patience.tick();
  patience.onResponse();
  t.equal(ticksOf(patience), 16);
  patience.onResponse();
  t.equal(ticksOf(patience), 32, 'which of two questions was answered is not known: it learns nothing');
  patience.begin();
  patience.onResponse();
  t.equal(ticksOf(patience), 10, 'an answer at once');
});

test('the timer pauses while a message is arriving, up to a limit', async (t) => {
  const patience = new RetransmitTimer(10);
  let ticks = 0;
  do {
    patience.holdOff();
    ticks += 1;
  } while (!patience.tick());
  t.equal(ticks, 210);
});

test('several peers sending at once pause the timer by one tick, not by one tick each', async (t) => {
  const patience = new RetransmitTimer(10);
  for (let tick = 0; tick < 50; tick++) {
    for (let peer = 0; peer < 4; peer++) patience.holdOff();
    patience.tick();
  }
  t.equal(ticksOf(patience), 10);
});
