import { test } from 'tap';
import { RetransmitTimer } from '../src/retransmit-timer.js';

/** Ticks until the question is repeated. */
function ticksOf(patience: RetransmitTimer): number {
  let ticks = 1;
  while (!patience.tick()) ticks += 1;
  return ticks;
}

test('without an answer, each wait is twice as long as the one before, up to a bound', async (t) => {
  const patience = new RetransmitTimer(10);
  const waits = Array.from({ length: 8 }, () => ticksOf(patience));
  t.strictSame(waits, [10, 20, 40, 80, 160, 320, 320, 320]);
});

test('after an answer that took long, the next one has twice that time', async (t) => {
  const patience = new RetransmitTimer(10);
  for (let tick = 0; tick < 8; tick++) patience.tick();
  patience.answered();
  t.equal(ticksOf(patience), 16);
  patience.answered();
  t.equal(ticksOf(patience), 32, 'which of two questions was answered is not known: it learns nothing');
  patience.begin();
  patience.answered();
  t.equal(ticksOf(patience), 10, 'an answer at once');
});

test('while a message is coming in, time stands still, but not for ever', async (t) => {
  const patience = new RetransmitTimer(10);
  let ticks = 0;
  do {
    patience.holdOff();
    ticks += 1;
  } while (!patience.tick());
  t.equal(ticks, 210);
});

test('several peers that send at once hold off one tick, not one each', async (t) => {
  const patience = new RetransmitTimer(10);
  for (let tick = 0; tick < 50; tick++) {
    for (let peer = 0; peer < 4; peer++) patience.holdOff();
    patience.tick();
  }
  t.equal(ticksOf(patience), 10);
});
