/** The log is retained for the receiver of a snapshot that gains on the writes, and a slower one fills no disk. */
import type { ChosenEntry } from '@kvd/paxos';
import { test } from 'tap';
import { LogWindow } from '../src/log/log-window.js';
import { Retention } from '../src/log/retention.js';

const MIB = 1024 * 1024;
const TRANSFER_SLOTS = 1_000;

/** Ten slots are written in each tick. Returns how many were written until the receiver caught up or was given up. */
function catchUp(load: { bytesDuring: number; bytesAfter: number; fetchedPerTick: number }) {
  const state = { appliedThrough: 0, durableThrough: 0 };
  const retention = new Retention(state, new LogWindow(0), () => Number.POSITIVE_INFINITY, 5);
  const write = (slots: number, bytes: number): void => {
    const value = { type: 'batch', bytes: new Uint8Array(bytes) };
    for (let i = 0; i < slots; i += 1)
      retention.onApplied({ slot: ++state.appliedThrough, value } as ChosenEntry);
    state.durableThrough = state.appliedThrough;
  };
  write(TRANSFER_SLOTS, load.bytesDuring);
  retention.onSnapshotSent(2, 0, 0);
  let nextSlot = 1;
  while (retention.retainFrom === nextSlot && nextSlot <= state.appliedThrough && nextSlot < 10_000) {
    write(10, load.bytesAfter);
    nextSlot += load.fetchedPerTick;
    retention.onLogFetch(2, nextSlot);
    retention.tick();
  }
  return { hasCaughtUp: nextSlot > state.appliedThrough, written: state.appliedThrough - TRANSFER_SLOTS };
}

test('a receiver that is twice as fast as the writes catches up, whatever their size', async (t) => {
  for (const bytes of [10, MIB])
    t.ok(catchUp({ bytesDuring: bytes, bytesAfter: bytes, fetchedPerTick: 20 }).hasCaughtUp);
});

test('a receiver that falls further behind is given up', async (t) => {
  t.ok(catchUp({ bytesDuring: 10, bytesAfter: 10, fetchedPerTick: 1 }).written < 2 * TRANSFER_SLOTS);
});

test('a bulk load after the transfer is not retained for a receiver that only keeps pace', async (t) => {
  t.ok(catchUp({ bytesDuring: 10, bytesAfter: MIB, fetchedPerTick: 10 }).written < 300);
});
