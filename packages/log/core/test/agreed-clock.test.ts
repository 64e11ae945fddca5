/** How the agreed clock is confirmed while one machine's clock is wrong (EXPIRY.md, X5). */
import { test } from 'tap';
import { AgreedClock, type ClockSample } from '../src/time/agreed-clock.js';

const HOUR = 3_600_000;

class Machine {
  trueMs = 100 * HOUR;
  samples: readonly ClockSample[] = [];
  /** The clock has asked for samples from this time on. */
  wantedSinceMs = 0;
  readonly clock: AgreedClock;

  constructor(public errorMs: number) {
    this.clock = new AgreedClock(this, {
      wallMs: () => Math.floor(this.trueMs + this.errorMs),
      monotonicMs: () => this.trueMs,
    });
  }

  refresh(sinceMs: number): void {
    this.wantedSinceMs = sinceMs;
  }

  /** Returns the error and the trust of the agreed clock. */
  tick(afterMs = 20): [number, string] {
    this.trueMs += afterMs;
    return [this.clock.nowMs() - this.trueMs, this.clock.trust];
  }

  /** Peers with these errors respond, and then time passes. */
  readonly hear = (peerErrorsMs: readonly number[], afterMs?: number): [number, string] => {
    this.samples = peerErrorsMs.map((offsetMs) => ({ offsetMs, askedMs: this.trueMs }));
    this.tick(1);
    return this.tick(afterMs);
  };
}

test('a machine that starts an hour ahead is outvoted as soon as it hears from its peers', async (t) => {
  const { hear } = new Machine(HOUR);
  t.same(hear([]), [HOUR, 'unchecked']);
  t.same(hear([0]), [0, 'disputed']);
  t.same(hear([0, 0]), [0, 'confirmed']);
  t.same(hear([0], HOUR), [0, 'confirmed'], 'its confirmed clock breaks the tie');
  t.same(hear([], HOUR), [0, 'confirmed'], 'its own clock is still wrong');
});

test('a right clock is not dragged along by its only remaining peer', async (t) => {
  const { hear } = new Machine(0);
  t.same(hear([HOUR]), [0, 'disputed']);
  t.same(hear([0]), [0, 'confirmed']);
  t.same(hear([HOUR], HOUR), [0, 'confirmed']);
  t.same(hear([-HOUR], HOUR), [0, 'confirmed']);
  t.same(hear([], HOUR), [0, 'confirmed']);
});

test('a small correction never gives a later event an earlier time', async (t) => {
  const machine = new Machine(0);
  const { clock } = machine;
  let latestMs = 0;
  for (const skewMs of [0, -3, 4, 400, -50, 0]) {
    machine.hear([-skewMs, -skewMs], 0);
    let setbacks = 0;
    for (let tick = 0; tick < 2_000; tick++) {
      machine.trueMs += 0.3;
      for (const timeMs of [clock.peekMs(), clock.nowMs()]) {
        if (timeMs < latestMs) setbacks += 1;
        latestMs = timeMs;
      }
    }
    t.same(
      [setbacks, Math.abs(latestMs - (machine.trueMs - skewMs)) <= 1],
      [0, true],
      `a skew of ${skewMs} ms`,
    );
  }
});

test('a time that was never checked, or many small corrections, do not keep the clock ahead', async (t) => {
  const { hear } = new Machine(400);
  t.same(hear([]), [400, 'unchecked']);
  t.same(hear([0, 0]), [0, 'confirmed']);
  for (let peerMs = -400; peerMs > -4_000; peerMs -= 400)
    t.ok(hear([peerMs, peerMs])[0] - peerMs < 500, `peers at ${peerMs} ms`);
});

test('a replica without peers follows a step of its clock at once, even between ticks', async (t) => {
  const machine = new Machine(0);
  machine.hear([]);
  for (const errorMs of [8 * HOUR, -HOUR]) {
    machine.errorMs = errorMs;
    t.same([machine.clock.peekMs() - machine.trueMs, machine.clock.disputedMs], [errorMs, 0]);
  }
});

test('after a step, the time is uncertain until the peers have shown whether their clocks stepped too', async (t) => {
  for (const peerMs of [0, HOUR]) {
    const machine = new Machine(0);
    machine.hear([0, 0]);
    machine.errorMs = HOUR;
    t.same([machine.tick(), machine.clock.disputedMs], [[0, 'confirmed'], HOUR]);
    t.equal(machine.wantedSinceMs, machine.trueMs);
    t.same([machine.hear([peerMs, peerMs]), machine.clock.disputedMs], [[peerMs, 'confirmed'], 0]);
  }
});

test('a step that no peer responds to leaves the clock unchecked', async (t) => {
  const machine = new Machine(0);
  machine.hear([0, 0]);
  machine.errorMs = HOUR;
  machine.tick();
  t.same(machine.tick(2_000), [HOUR, 'unchecked']);
});

test('two peers whose clocks are wrong one after the other are no majority', async (t) => {
  const { hear } = new Machine(0);
  hear([HOUR, 0]);
  t.same(hear([HOUR, HOUR]), [0, 'confirmed'], 'the first sample may be out of date');
  t.same(hear([0, HOUR]), [0, 'confirmed']);
  hear([HOUR, HOUR]);
  t.same(hear([HOUR, HOUR]), [HOUR, 'confirmed'], 'both have said so again');
});
