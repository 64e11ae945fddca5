/** A watch waits for room in the replica's budget only if its own events do not fit. */
import { test } from 'tap';
import { WatchClient } from '../src/watches/watcher.js';

test('small events pass while large ones wait for room', async (t) => {
  let room = 1_000;
  const client = new WatchClient({
    bufferedBytes: 0,
    hasRoomFor: (bytes) => bytes <= room,
    notify: () => undefined,
  });
  t.ok(client.mayTake(100));
  t.strictSame([client.mayTake(5_000), client.isCongested, client.isDrained], [false, true, false]);
  room = 5_000;
  t.ok(client.isDrained && client.mayTake(5_000));
});
