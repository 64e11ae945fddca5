/** A remote reader starts from a copy of the state. */
import { readRecords } from '@kvd/log-library';
import { test } from 'tap';
import { ClientLogs, PATIENT } from './support/client-logs.js';

const clients = { check: () => true, entries: () => true, snapshot: () => true };
const largeCommand = (n: number): string => String(n).padEnd(700_000, 'x');

test('a copy of a large state and the later entries give every command once, while others write', async (t) => {
  const logs = new ClientLogs(t);
  const [leader, follower] = await logs.openCluster(() => ({ clients }));
  const client = await logs.connect(follower);
  const empty = await client.snapshot();
  t.strictSame([empty.index, empty.version, await Array.fromAsync(readRecords(empty.chunks))], [0, 1, []]);
  for (let n = 0; n < 6; n += 1) await client.submit(largeCommand(n), { id: `secret id ${n}` });
  const writing = new AbortController();
  const writer = (async () => {
    for (let n = 0; !writing.signal.aborted; n += 1) await leader.submit(n, PATIENT);
  })();
  const { index, chunks } = await client.snapshot();
  const bytes = Buffer.concat(await Array.fromAsync(chunks));
  writing.abort();
  await writer;
  await leader.submit('last', PATIENT);
  t.notOk(bytes.includes('secret id'), 'it has only the bytes of the machine');
  const copy = await Array.fromAsync(readRecords([bytes]));
  t.ok(index >= 6 && copy.length === index, `${copy.length} commands at index ${index}`);
  for await (const { command } of client.entries({ from: index + 1, follow: false })) copy.push(command);
  t.ok(JSON.stringify(copy) === JSON.stringify(logs.machines.get(leader)?.commands));
});

test('a copy fails when its replica stops, and the next one comes from another', async (t) => {
  const logs = new ClientLogs(t);
  const [leader] = await logs.openCluster(() => ({ clients }));
  const client = await logs.connect(leader);
  for (let n = 0; n < 8; n += 1) await client.submit(largeCommand(n));
  const { chunks } = await client.snapshot();
  await leader.close();
  await t.rejects(Array.fromAsync(chunks), { code: 'KVD_UNAVAILABLE' });
  t.equal((await Array.fromAsync(readRecords((await client.snapshot()).chunks))).length, 8);
});

test('nobody may copy the state by default, and only a few at a time', async (t) => {
  const logs = new ClientLogs(t);
  await t.rejects((await logs.connect(await logs.openOne())).snapshot(), { code: 'KVD_FORBIDDEN' });
  const client = await logs.connect(await logs.openOne({ clients }, '2'));
  await client.submit('a');
  const copies = await Promise.all(Array.from({ length: 16 }, () => client.snapshot()));
  const refusal = { code: 'KVD_UNAVAILABLE', message: /too many clients that are copying/ };
  await t.rejects(client.snapshot({ timeoutMs: 100 }), refusal);
  for (const { chunks } of copies) for await (const _ of chunks) break;
  t.equal((await client.snapshot()).index, 1);
});
