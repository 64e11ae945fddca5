import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { test } from 'tap';
import { Watcher, WatchClient, type WatchGroup } from '../src/watches/watcher.js';
import { WatchRanges } from '../src/watches/watch-ranges.js';
import { FakeSink } from './watch-harness.js';

/** Uses few distinct bytes, including 0xff, so that ranges overlap and some prefixes have no upper bound. */
const bytes = fc
  .uint8Array({ maxLength: 3 })
  .map((raw) => raw.map((byte) => [0, 1, 0x61, 0xfe, 0xff][byte % 5] ?? 0));
const range = fc.oneof(
  fc.tuple(bytes, bytes),
  bytes.map((from) => [from, Uint8Array.of(...from, 0)] as const),
  bytes.map((from) => [from, prefixEnd(from)] as const),
);

function prefixEnd(prefix: Uint8Array): Uint8Array {
  const last = prefix.findLastIndex((byte) => byte < 0xff);
  return prefix.slice(0, last + 1).map((byte, i) => (i === last ? byte + 1 : byte));
}

function found(ranges: WatchRanges, key: Uint8Array): WatchGroup[] {
  const groups: WatchGroup[] = [];
  ranges.find(key, (group) => groups.push(group));
  return groups;
}

test('a key lookup finds the groups whose ranges contain the key, after any joins and leaves', async (t) => {
  const property = fc.property(fc.array(fc.tuple(range, fc.boolean())), fc.array(bytes), (given, keys) => {
    const ranges = new WatchRanges();
    const joined = given.map(([[from, to], stays]) => ({ from, to, stays, group: ranges.join(from, to) }));
    for (const { group } of joined.filter(({ stays }) => !stays)) ranges.leave(group);
    const left = joined.filter(({ stays }) => stays);
    for (const key of [...keys, ...left.map(({ from }) => from)]) {
      const expected = left
        .filter(
          ({ from, to }) =>
            Buffer.compare(from, key) <= 0 && (to.length === 0 || Buffer.compare(key, to) < 0),
        )
        .map(({ group }) => group);
      const groups = found(ranges, key);
      assert.equal(groups.length, new Set(groups).size, 'each once');
      assert.deepEqual(new Set(groups), new Set(expected));
      assert.ok(left.every(({ group }) => group.contains(key) === expected.includes(group)));
    }
  });
  await t.resolves(fc.assert(property, { numRuns: 1_000 }));
});

test('equal ranges share a group, which does not retain the buffer of the request message', async (t) => {
  const ranges = new WatchRanges();
  // A slice of a Buffer shares its memory.
  const message = Buffer.of(1, 2, 3, 4);
  const group = ranges.join(message.subarray(0, 2), message.subarray(2));
  t.equal(ranges.join(Uint8Array.of(1, 2), Uint8Array.of(3, 4)), group);
  t.not(
    ranges.join(Uint8Array.of(1), Uint8Array.of(2, 3, 4)),
    group,
    'bytes that join to the same are not the same',
  );
  message.fill(9);
  t.strictSame([group.from, group.to], [Uint8Array.of(1, 2), Uint8Array.of(3, 4)]);
  const watcher = new Watcher(new WatchClient(new FakeSink()), 1, group, false, 5);
  t.match(watcher, { position: { revision: 5, index: 0 }, previous: 4 });
});
