/** Commands are encoded into their groups when they are submitted. The leader must read exactly the commands that still wait. */
import { BufferPool, decodeAs, encodeAs, REQUEST_BYTES_MAX, VALUE_BYTES_MAX } from '@kvd/protocol';
import { decodeValue, encodeValue, prepareValue } from '@kvd/protocol/machine';
import * as fc from 'fast-check';
import { test } from 'tap';
import { type EncodedGroup, GroupQueue, type Submission } from '../src/calls/group-queue.js';
import { encodedGroupCodec, entryCodec, type Group, GROUP_COMMANDS_MAX } from '../src/wire.js';

const HEADER = {
  type: 'stamped-group' as const,
  session: 'a'.repeat(32),
  sequence: 2 ** 40,
  after: 2 ** 39,
  seenMs: 2 ** 41,
};

/** Its pool overwrites the bytes that are released. */
const newQueue = () =>
  new GroupQueue(
    new BufferPool({
      chunkBytes: 2 ** 19,
      freeChunksMax: 2,
      onReleased: (bytes) => bytes.fill(0xc1),
    }).createWriter(),
  );

const add = (queue: GroupQueue, command: unknown, id = '') =>
  queue.add(id, prepareValue(command), 0, undefined);

const entryOf = ({ submissions, bytes }: EncodedGroup) =>
  encodeAs(encodedGroupCodec, { ...HEADER, commands: { count: submissions.length, bytes } });

function drain(queue: GroupQueue, keep: (submission: Submission) => boolean = () => true): Uint8Array[] {
  const entries = [];
  while (queue.submissions.length > 0) entries.push(entryOf(queue.shift(Infinity, keep)));
  return entries;
}

const commandsIn = (entries: readonly Uint8Array[]) =>
  entries.flatMap((bytes) => (decodeAs(entryCodec, bytes, 'entry') as Group).commands);

test('a group has the bytes that the codec of entries writes', async (t) => {
  const values = [{ a: 'é' }, Uint8Array.of(1, 2), new Date(5), new Uint8Array(70_000), 0];
  const commands = values.map((value, at) => ({ id: 'ü'.repeat(at * 20), bytes: encodeValue(value) }));
  const queue = newQueue();
  for (const [at, value] of values.entries()) add(queue, value, commands[at]?.id);
  const entry = entryOf(queue.shift(0, () => true));
  t.ok(Buffer.from(entry).equals(encodeAs(entryCodec, { ...HEADER, commands })));
});

test('the caller may change a command after it has submitted it', async (t) => {
  const queue = newQueue();
  const command = new Uint8Array(100_000).fill(1);
  add(queue, command);
  command.fill(2);
  t.ok(
    (decodeValue(commandsIn(drain(queue))[0]?.bytes as Uint8Array) as Uint8Array).every((byte) => byte === 1),
  );
});

test('a command whose bytes cannot be read leaves nothing in its group', async (t) => {
  const queue = newQueue();
  const detached = new Uint8Array(8);
  structuredClone(detached.buffer, { transfer: [detached.buffer] });
  add(queue, 1);
  t.throws(() => add(queue, detached));
  add(queue, 2);
  t.strictSame(
    commandsIn(drain(queue)).map(({ bytes }) => decodeValue(bytes)),
    [1, 2],
  );
});

test('groups stay within the limits of a request', async (t) => {
  const queue = newQueue();
  const id = 'i'.repeat(256);
  for (const length of [1, 2_000, 400_000, VALUE_BYTES_MAX - 5, 1]) {
    const count = length < 10_000 ? 2 * GROUP_COMMANDS_MAX + 1 : 3;
    for (let at = 0; at < count; at++) add(queue, new Uint8Array(length), id);
  }
  const entries = drain(queue);
  t.ok(entries.every(({ length }) => length <= REQUEST_BYTES_MAX));
  t.equal(commandsIn(entries).length, 3 * (2 * GROUP_COMMANDS_MAX + 1) + 6);
});

test('a group of several commands has at most 256 KiB', async (t) => {
  const queue = newQueue();
  for (let count = 0; count < 1_000; count++) add(queue, new Uint8Array(3_000 + count), 'i'.repeat(256));
  const longest = Math.max(...drain(queue).map(({ length }) => length));
  t.ok(longest <= 256 * 1024 && longest > 250 * 1024, `the longest has ${longest} bytes`);
});

test('commands that were given up are left out, and the others keep their order and bytes', async (t) => {
  const command = fc.record({
    length: fc.oneof(fc.nat(300), fc.nat(600_000)),
    fate: fc.constantFrom('sent', 'dropped by a tick', 'dropped when sent'),
    isFollowedByTick: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(command, { maxLength: 12 }), (commands) => {
      const queue = newQueue();
      const fateOf = ({ id }: Submission) => commands[Number(id)]?.fate;
      for (const [at, { length, isFollowedByTick }] of commands.entries()) {
        add(queue, new Uint8Array(length).fill(at), String(at));
        if (isFollowedByTick) queue.filter((submission) => fateOf(submission) !== 'dropped by a tick');
      }
      const sent = commandsIn(drain(queue, (submission) => fateOf(submission) === 'sent'));
      const expected = [...commands.entries()].filter(([, { fate }]) => fate === 'sent');
      return (
        sent.length === expected.length &&
        expected.every(
          ([at, { length }], position) =>
            sent[position]?.id === String(at) &&
            Buffer.alloc(length, at).equals(decodeValue(sent[position].bytes) as Uint8Array),
        )
      );
    }),
  );
  t.pass();
});
