import { createHash } from 'node:crypto';
import { IDEMPOTENCY_TTL_MS } from '@kvd/protocol';
import { test } from 'tap';
import { fingerprintOf, IdTable, isSameCommand } from '../src/deduplication/id-table.js';

test('an id is found for exactly its lifetime, also in a copy, and its memory is then freed', async (t) => {
  const count = 20_000;
  const outcomeOf = (index: number) => Buffer.alloc(index % 5_000 === 0 ? 400_000 : index % 50, index);
  const table = new IdTable();
  const add = (index: number) =>
    table.add(`é${index}`, {
      index,
      appliedMs: index,
      fingerprint: 0,
      outcome: outcomeOf(index),
    });
  for (let index = 0; index < count; index += 1) add(index);
  const captured = table.capture();
  add(count);
  const copy = new IdTable();
  for (const records of captured) copy.load(records);
  t.equal(copy.get(`é${count}`), null);

  const firstAlive = 12_345;
  const nowMs = IDEMPOTENCY_TTL_MS + firstAlive;
  const fullBytes = table.bytes;
  table.expire(nowMs);
  copy.expire(nowMs);
  // A longer retention brings nothing back.
  table.retentionMs *= 2;
  table.expire(nowMs);
  t.ok(table.bytes < fullBytes / 2);
  for (const each of [table, copy]) {
    const wrong = Array.from({ length: count }, (_, index) => index).filter((index) => {
      const record = each.get(`é${index}`);
      return index < firstAlive
        ? record !== null
        : record?.index !== index || !outcomeOf(index).equals(record.outcome);
    });
    t.strictSame(wrong, []);
  }
  table.expire(nowMs + IDEMPOTENCY_TTL_MS + count);
  t.equal(table.bytes, 0);
});

test('a retry is recognized by the fingerprint of either cluster version', async (t) => {
  const [command, other] = [Buffer.from('"pay 1"'), Buffer.from('"pay 2"')];
  t.equal(fingerprintOf(command, 11), createHash('sha256').update(command).digest().readUIntBE(0, 6));
  for (const version of [11, 12]) {
    const record = { index: 1, appliedMs: 0, outcome: other, fingerprint: fingerprintOf(command, version) };
    t.strictSame([isSameCommand(record, command), isSameCommand(record, other)], [true, false]);
  }
});
