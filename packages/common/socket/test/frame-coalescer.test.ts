/** Messages that may be delayed: they keep their order, and are sent with the next other message or by a timer. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import { FrameCoalescer } from '../src/frame-coalescer.js';

const HOUR_MS = 3_600_000;

t.test('a delayed message waits for the next message that is not delayed', async (t) => {
  const frames: number[][] = [];
  const coalescer = new FrameCoalescer(1_000, (frame) => frames.push([...frame]));
  coalescer.push(Uint8Array.of(1), HOUR_MS);
  coalescer.push(Uint8Array.of(2), HOUR_MS);
  await nextTurn();
  t.same(frames, []);
  coalescer.push(Uint8Array.of(3));
  await nextTurn();
  t.same(frames, [[1, 2, 3]]);
});

t.test('a delayed message is sent even if nothing follows', async (t) => {
  const frame = await new Promise<Uint8Array>((resolve) => {
    new FrameCoalescer(1_000, resolve).push(Uint8Array.of(1), 1);
  });
  t.same([...frame], [1]);
});

t.test('much delayed data is sent without waiting', async (t) => {
  let bytes = 0;
  const coalescer = new FrameCoalescer(1_000_000, (frame) => (bytes += frame.length));
  for (let i = 0; i < 2; i += 1) coalescer.push(new Uint8Array(40_000), HOUR_MS);
  await nextTurn();
  t.equal(bytes, 80_000);
});
