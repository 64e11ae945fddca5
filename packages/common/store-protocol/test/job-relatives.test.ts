import { test } from 'tap';
import { findJobRelatives, type VersionReader } from '../src/erasure/job-relatives.js';
import type { KeyRange } from '../src/operations/arguments.js';

/** A parent and its children have been deleted, so only the history has its waits. */
async function searchDeletedFamily(children: number) {
  const waits = Array.from({ length: children }, (_, i) => ({
    key: Buffer.from(`kvd/queue/parents/wait/p/call${i}`),
    value: Buffer.from(JSON.stringify({ sinceMs: 1, child: { queue: 'children', id: `c${i}` } })),
    createRevision: i + 1,
    modRevision: i + 1,
  }));
  let scans = 0;
  async function* scan(versions: typeof waits, { from, to }: KeyRange) {
    scans += 1;
    yield* versions.filter(({ key }) => key.compare(from) >= 0 && key.compare(to) < 0);
  }
  const reader: VersionReader = {
    get: async () => undefined,
    current: (range) => scan([], range),
    former: (range) => scan(waits, range),
    compactRevision: async () => 0,
  };
  const { relatives } = await findJobRelatives(reader, { type: 'job', queue: 'parents', id: 'p' });
  return { found: relatives.length, scans };
}

test('ten times the deleted children take no more scans, each of which would pass over their tombstones', async (t) => {
  const few = await searchDeletedFamily(50);
  t.equal(few.found, 50);
  t.same(await searchDeletedFamily(500), { found: 500, scans: few.scans });
});
