import type { ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { test } from 'tap';
import { StreamWatcher } from '../src/load/watchers.js';
import { serve } from '../../../tools/kvctl/test/serve.js';

const PIECE = 'x'.repeat(1024);
const PIECES = 16 * 1024;

/** Sends a 16 MB event in 1 KB chunks. */
async function sendLong(response: ServerResponse): Promise<void> {
  response.write(`id: 7\ndata: {"type":"put","key":"a","modRevision":7,"value":"`);
  for (let sent = 0; sent < PIECES; sent += 1)
    if (!response.write(PIECE)) await new Promise((resolve) => response.once('drain', resolve));
  response.write('"}\n\n');
}

test("a watcher parses a large event without blocking the process, which also runs a drill's link proxies", async (t) => {
  const address = await serve(t, (_request, response) => void sendLong(response));
  const watcher = new StreamWatcher([address], 0);
  t.teardown(() => watcher.close());
  // Rescanning the whole buffer for each new chunk would take minutes.
  const deadlineMs = performance.now() + 60_000;
  while (watcher.digest.lastRevision === 0 && performance.now() < deadlineMs) await sleep(5);
  t.strictSame(watcher.digest.revisions, [7]);
});
