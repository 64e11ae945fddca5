/** A snapshot fills a long link, does not clog a narrow one, and survives lost chunks. Time is counted in ticks of 10 ms. */
import { test } from 'tap';
import { SendWindow } from '../src/state/send-window.js';
import { SnapshotReceiver } from '../src/state/snapshot-receiver.js';
import { SnapshotSender } from '../src/state/snapshot-sender.js';

const MIB = 1024 * 1024;
const CHUNKS = 200;
const BYTES = new Uint8Array(MIB + CHUNKS);

/** Returns how long the transfer took, and how long a message behind its chunks would have queued at most. */
function transfer({ roundTripTicks = 16, mibPerTick = 1, isLost = (_count: number) => false }) {
  const due: { tick: number; run: () => void }[] = [];
  const later = (tick: number, run: () => void) => void due.push({ tick, run });
  const written: number[] = [];
  let [now, linkFreeAt, queuedTicks, read, sent, isInstalled] = [0, 0, 0, 0, 0, false];
  const reader = {
    slot: 9,
    configurations: [],
    close() {},
    next: (_bytes: number, done: (error: null, bytes: Uint8Array | null) => void) =>
      later(now, () => done(null, read < CHUNKS ? BYTES.subarray(read, MIB + read++) : null)),
  };
  const sender = new SnapshotSender(
    { openSnapshot: (done: (error: null, opened: unknown) => void) => done(null, reader) } as never,
    3000,
    (_to, message) => {
      if (message.type !== 'snapshot-chunk') return;
      linkFreeAt = Math.max(now, linkFreeAt) + message.records.length / MIB / mibPerTick;
      queuedTicks = Math.max(queuedTicks, linkFreeAt - now);
      if (!isLost(++sent)) later(linkFreeAt + roundTripTicks / 2, () => receiver.onChunk(1, message));
    },
    () => undefined,
    { bytesAt: () => 0, onSnapshotSent() {} } as never,
    () => false,
    () => new SendWindow(5),
  );
  const installer = {
    write(bytes: Uint8Array, done: (error: null) => void) {
      written.push(bytes.byteOffset);
      later(now, () => done(null));
    },
    finish: (_slot: number, done: (error: null) => void) => later(now, () => done(null)),
  };
  const receiver: SnapshotReceiver = new SnapshotReceiver(
    { createInstaller: () => installer as never },
    100,
    3000,
    {
      send: (_to, message) =>
        later(
          now + roundTripTicks / 2,
          () => message.type === 'snapshot-fetch' && sender.onFetch(2, message),
        ),
      isConnected: () => true,
      whyUnwanted: () => '',
      delaysInstall: () => false,
      beforeInstall: () => '',
      divergence: () => null,
      onStored() {},
      onInstalled: () => (isInstalled = true),
      onRefused() {},
      onAborted(reason) {
        throw new Error(reason);
      },
    },
    false,
  );
  for (receiver.start(1); !isInstalled; now += 1) {
    for (let at; (at = due.findIndex(({ tick }) => tick <= now)) >= 0;) due.splice(at, 1)[0]?.run();
    sender.tick();
    receiver.tick();
  }
  const isComplete = written.length === CHUNKS && written.every((offset, at) => offset === at);
  return { isComplete, ticks: now, queuedTicks };
}

test('the bandwidth limits a snapshot, and not the round trip', async (t) => {
  const { isComplete, ticks } = transfer({});
  t.ok(isComplete && ticks < 1.6 * CHUNKS, `${ticks} ticks`);
});

test('other messages wait only briefly behind a snapshot', async (t) => {
  const fast = transfer({ roundTripTicks: 2 });
  t.ok(fast.isComplete && fast.queuedTicks <= 15, `${fast.queuedTicks} ticks on a fast link`);
  const slow = transfer({ mibPerTick: 1 / 50 });
  t.ok(slow.isComplete && slow.queuedTicks <= 3 * 50, `${slow.queuedTicks} ticks, and a chunk takes 50`);
});

test('lost chunks are sent again', async (t) => {
  t.ok(transfer({ isLost: (count) => count % 37 === 1 }).isComplete);
});
