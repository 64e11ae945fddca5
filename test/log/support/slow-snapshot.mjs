// A replica of version 2 whose snapshot() blocks the event loop for three seconds.
import { openLog } from '@kvd/log-library';

const machine = {
  version: 2,
  oldestVersion: 1,
  apply() {},
  restore: (chunks) => Array.fromAsync(chunks),
  snapshot() {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3000);
    return [];
  },
};
await openLog({ ...JSON.parse(process.argv[2]), machine });
