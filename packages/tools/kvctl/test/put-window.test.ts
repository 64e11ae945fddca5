/** Tests that a bulk load does not fail because its own concurrent puts delay each other. */
import type { KvdClient } from '@kvd/client';
import { KvdError } from '@kvd/store-protocol';
import t from 'tap';
import { PutWindow } from '../src/load/put-window.js';

const VALUE = new Uint8Array(1024 * 1024);
const ENTRIES = Array.from({ length: 32 }, (_, i) => ({
  line: i + 1,
  key: Buffer.from(`k${i}`),
  value: VALUE,
  isLeased: false,
}));

/**
 * A fake cluster that responds in time with up to four puts in flight. Of the puts that time out, every second one is
 * still applied.
 */
function slowCluster(isDead: boolean) {
  const seen = { underWay: 0, asked: 0, puts: new Map<string, number>() };
  const client = {
    put: async (key: Uint8Array) => {
      const name = key.toString();
      seen.underWay += 1;
      const isLate = isDead || seen.underWay > 4;
      await new Promise((resolve) => setTimeout(resolve, isLate ? 20 : 5));
      seen.underWay -= 1;
      if (!isLate) return void seen.puts.set(name, (seen.puts.get(name) ?? 0) + 1);
      throw Object.assign(new KvdError('KVD_OUTCOME_UNKNOWN', 'not answered'), { operationId: name });
    },
    outcome: async (name: string) => {
      seen.asked += 1;
      if (Number(name.slice(1)) % 2 === 0) return { status: 'never' };
      seen.puts.set(name, 1);
      return { status: 'applied' };
    },
  };
  return { seen, window: new PutWindow(client as unknown as KvdClient) };
}

t.test(
  'a put that times out behind other puts is stored exactly once, with fewer puts in flight',
  async (t) => {
    const { seen, window } = slowCluster(false);
    for (const entry of ENTRIES) await window.put(entry, {});
    await window.idle();
    t.equal(window.failure, null);
    t.equal(window.stored, ENTRIES.length);
    t.ok(seen.asked > 0, 'some were late');
    t.same(
      [...seen.puts.values()],
      ENTRIES.map(() => 1),
    );
  },
);

t.test('the load fails when no put succeeds anymore', async (t) => {
  const { window } = slowCluster(true);
  for (const entry of ENTRIES) await window.put(entry, {});
  await window.idle();
  t.match(window.failure, { line: 1, error: { code: 'KVD_OUTCOME_UNKNOWN' } });
});
