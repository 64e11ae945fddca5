import type { ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'tap';
import { StreamWatcher } from '../src/drill/load/watchers.js';
import { serve } from '../../kvctl/test/serve.js';

const PIECE = 'x'.repeat(1024);
const PIECES = 16 * 1024;

/** Sends an event of 16 MB in pieces of 1 KB. */
async function sendLong(response: ServerResponse): Promise<void> {
  response.write(`id: 7\ndata: {"type":"put","key":"a","modRevision":7,"value":"`);
  for (let sent = 0; sent < PIECES; sent += 1)
    if (!response.write(PIECE)) await new Promise((resolve) => response.once('drain', resolve));
  response.write('"}\n\n');
}

test('a watcher takes a long event without stopping the process, in which the links of a drill are', async (t) => {
  const address = await serve(t, (_request, response) => void sendLong(response));
  const watcher = new StreamWatcher([address], 0);
  t.teardown(() => watcher.close());
  // Searching all that has come for each new piece takes minutes.
  const deadlineMs = performance.now() + 20_000;
  while (watcher.sighting.last === 0 && performance.now() < deadlineMs) await sleep(5);
  t.strictSame(watcher.sighting.revisions, [7]);
});
