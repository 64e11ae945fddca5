/** Tests that each event loop iteration advances only one of the streaming responses. */
import { test } from 'tap';
import { yieldToOtherStreams } from '../src/flow-control/stream-scheduler.js';

test('one streaming response advances per event loop iteration, in FIFO order', async (t) => {
  let turn = 0;
  let isOver = false;
  const count = (): void => {
    turn += 1;
    if (!isOver) setImmediate(count);
  };
  setImmediate(count);
  const went: (readonly [answer: number, turn: number])[] = [];
  await Promise.all(
    [1, 2, 3].map(async (answer) => {
      for (let piece = 0; piece < 4; piece += 1) {
        await yieldToOtherStreams();
        went.push([answer, turn]);
      }
    }),
  );
  isOver = true;
  t.same(
    went.map(([answer]) => answer),
    [1, 2, 3, 1, 2, 3, 1, 2, 3, 1, 2, 3],
  );
  t.equal(new Set(went.map(([, at]) => at)).size, went.length, 'each in a turn of its own');
});
