/** The time index: finding the last change before a point in time, when clocks were temporarily wrong. */
import * as fc from 'fast-check';
import { type Test, test } from 'tap';
import { TimeIndex, type ClockStamp } from '../../src/history/time-index.js';

const SECOND = 1_000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const BEGIN = Date.parse('2026-01-31T12:00:00Z');

/** A simulated cluster that processes changes, has outages, and has leaders with wrong clocks. */
class Timeline {
  nowMs = BEGIN;
  #clusterMs = 1_500;
  readonly stamps: ClockStamp[] = [];
  /** The real times of the changes. */
  readonly madeMs: number[] = [];

  /** @param slow the fraction of real time by which cluster time runs slow */
  constructor(private readonly slow = 0.013) {}

  /** Makes a change every `everyMs`, stamped by a clock that is ahead by `aheadMs`. */
  work(ms: number, everyMs: number, aheadMs = 0): this {
    for (let passedMs = 0; passedMs < ms; passedMs += everyMs) {
      this.idle(everyMs);
      this.madeMs.push(this.nowMs);
      this.stamps.push({ clusterMs: Math.floor(this.#clusterMs), wallMs: this.nowMs + aheadMs });
    }
    return this;
  }

  idle(ms: number): this {
    this.nowMs += ms;
    this.#clusterMs += ms * (1 - this.slow);
    return this;
  }

  /** An outage: there is no leader. */
  stand(ms: number): this {
    this.nowMs += ms;
    return this;
  }

  get now(): ClockStamp {
    return { clusterMs: Math.floor(this.#clusterMs), wallMs: this.nowMs };
  }

  /** The real times of the changes that a lookup of `atMs` returns. */
  at(atMs: number, others: readonly ClockStamp[] = [this.now]): (number | undefined)[] {
    return new TimeIndex(this.stamps, others).changesAt(atMs).map((index) => this.madeMs[index]);
  }

  /** Looks up a time after each change, and asserts that exactly that change is found. */
  mustFindAll(t: Test, name: string, others?: readonly ClockStamp[]): void {
    const wrong = this.madeMs.filter((madeMs, i) => {
      const nextMs = this.madeMs[i + 1] ?? this.nowMs;
      // Where one clock takes over from another, the time is not known to the second.
      const found = nextMs - madeMs < 4 * SECOND ? [madeMs] : this.at((madeMs + nextMs) / 2, others);
      return found.length !== 1 || found[0] !== madeMs;
    });
    t.same(wrong, [], name);
  }
}

test('a temporarily wrong clock does not affect the result', async (t) => {
  for (const aheadMs of [HOUR, -HOUR, 5 * MINUTE, -5 * MINUTE, 30 * SECOND]) {
    const name = `${aheadMs / SECOND} s ahead`;
    const slip = new Timeline().work(MINUTE, 4 * SECOND).work(4 * SECOND, SECOND, aheadMs);
    slip.work(MINUTE, 4 * SECOND).mustFindAll(t, `for seconds, ${name}`);
    const leader = new Timeline().work(20 * MINUTE, MINUTE).work(2 * HOUR, MINUTE, aheadMs);
    leader.mustFindAll(t, `until now, ${name}`);
    leader.work(10 * MINUTE, MINUTE).mustFindAll(t, `a leader with another clock, ${name}`);
    t.equal(leader.at(BEGIN).length, 1);
    t.same(leader.at(BEGIN), [undefined], 'before the first change');
  }
});

test("a clock that was ahead and is permanently corrected is resolved by the requester's clock", async (t) => {
  const corrected = new Timeline().work(HOUR, MINUTE, HOUR).work(10 * MINUTE, MINUTE);
  corrected.mustFindAll(t, 'the clock of who asks tells which one is right');
  const atMs = corrected.nowMs - 5 * MINUTE;
  t.same(corrected.at(atMs, []), [atMs - HOUR, atMs], 'without it, both may be meant');
});

test('changes are found in a mostly idle cluster, despite a brief clock error', async (t) => {
  const idle = new Timeline()
    .work(MINUTE, 10 * SECOND)
    .idle(40 * HOUR)
    .work(4 * SECOND, SECOND, HOUR);
  idle
    .idle(9 * HOUR)
    .work(3 * HOUR, HOUR)
    .mustFindAll(t, 'a slip of the clock between two nights');
});

test('a second clock distinguishes an outage from a clock that was set forward', async (t) => {
  const stood = new Timeline().work(10 * MINUTE, MINUTE);
  const lastMs = stood.nowMs;
  const before = stood.now;
  stood.stand(HOUR).work(10 * MINUTE, MINUTE);
  t.same(stood.at(lastMs + 30 * SECOND), [lastMs], 'a short time after a change is certain');
  const inBetween = lastMs + HOUR / 2;
  t.ok(stood.at(inBetween).length > 1, 'nobody can know');
  t.ok(stood.at(inBetween).includes(lastMs));
  t.same(stood.at(inBetween, [before, stood.now]), [lastMs], 'the other clock went on, so it stood still');

  const behind = new Timeline().work(10 * MINUTE, MINUTE, -HOUR);
  const others = [behind.now];
  behind.work(10 * MINUTE, MINUTE);
  t.ok(behind.at(BEGIN + 5.5 * MINUTE).includes(BEGIN + 5 * MINUTE));
  behind.mustFindAll(t, 'the other clock did not, so the clock was behind', [...others, behind.now]);
});

test('changes that have only a wall clock timestamp are found', async (t) => {
  const old = new Timeline()
    .work(20 * MINUTE, MINUTE)
    .work(4 * SECOND, SECOND, HOUR)
    .work(HOUR, 5 * MINUTE);
  const stamps = old.stamps.map(({ wallMs }) => ({ clusterMs: 0, wallMs }));
  const atMs = BEGIN + 10.5 * MINUTE;
  const found = new TimeIndex(stamps, [old.now]).changesAt(atMs);
  t.same(
    found.map((index) => old.madeMs[index]),
    [BEGIN + 10 * MINUTE],
  );
});

test('with random periods of clock error between correct periods, every lookup finds exactly the right change', async () => {
  // A pause of 300 s drifts by up to 4.5 s, which the timestamps cannot tell from an election on either side of a wrong
  // clock. Its changes can therefore be dated only to within 2.25 s, and each lookup stays further away than that.
  const everyMs = fc.integer({ min: 5, max: 300 }).map((seconds) => seconds * SECOND);
  const right = fc.record({ changes: fc.integer({ min: 2, max: 30 }), everyMs });
  const wrong = fc.record({
    changes: fc.integer({ min: 1, max: 30 }),
    everyMs,
    aheadMs: fc.integer({ min: 60, max: 90_000 }).map((seconds) => seconds * SECOND),
    isBehind: fc.boolean(),
  });
  const slow = fc.double({ min: 0, max: 0.015, noNaN: true });
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(right, wrong), { minLength: 1, maxLength: 4 }),
      right,
      slow,
      (faults, last, share) => {
        const timeline = new Timeline(share);
        for (const [before, { changes, everyMs: pauseMs, aheadMs, isBehind }] of faults) {
          timeline.work(before.changes * before.everyMs, before.everyMs);
          timeline.work(changes * pauseMs, pauseMs, isBehind ? -aheadMs : aheadMs);
        }
        timeline.work(last.changes * last.everyMs, last.everyMs);
        return timeline.madeMs.every((madeMs, i) => {
          const nextMs = timeline.madeMs[i + 1] ?? timeline.nowMs + 4 * SECOND;
          const found = timeline.at((madeMs + nextMs) / 2);
          return found.length === 1 && found[0] === madeMs;
        });
      },
    ),
    { numRuns: 60 },
  );
});
