/** Which retention policies are subject to the size limit of the history. */
import { NO_ORIGIN, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { createMemoryState } from '../../src/memory-state.js';
import { setClusterVersion } from '../cluster-version.js';
import { call, flush, run } from '../helpers.js';

test('a policy is limited by size unless it predates the upgrade or keeps everything', async (t) => {
  const state = createMemoryState();
  const keep = (keepMs: number) =>
    run(state, [{ type: 'set-retention', origin: NO_ORIGIN, keepRevisions: 0, keepMs }]);
  await keep(1_000);
  await setClusterVersion(state, versionOf('size-limited-retention'));
  await run(state, []);
  t.equal(state.isRetentionSizeLimited, false);
  await keep(1_000);
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.equal(state.isRetentionSizeLimited, true);
  await keep(0);
  t.equal(state.isRetentionSizeLimited, false);
});
