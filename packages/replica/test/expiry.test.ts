/** The leader's timer for keys with a TTL, and what a replica does while its clock is not confirmed (EXPIRY.md). */
import { decodeCommand, encodeCommand, op, type Response, type TxnOperation } from '@kvd/protocol';
import { test } from 'tap';
import type { ClockTrust } from '../src/api.js';
import { ExpiryGate } from '../src/expiry/expiry-gate.js';
import { KeyExpirer } from '../src/expiry/key-expirer.js';
import { refusalOfCommand } from '../src/requests/client-commands.js';

const origin = { session: 0, sequence: 0, lowestUnanswered: 0 };
const txn = (operation: TxnOperation): Uint8Array =>
  encodeCommand({ type: 'txn', origin, compares: [], success: [], failure: [operation] });
const keyed = (command: Uint8Array): Uint8Array =>
  encodeCommand({ type: 'keyed', idempotencyKey: Buffer.from('k'), command });

test('an unconfirmed clock neither expires keys nor sets a TTL', async (t) => {
  const facts = { hasKeys: true, isOnlyVoter: false, isCaughtUp: false, leadership: 1 };
  const gate = new ExpiryGate({
    hasExpiringKeys: () => facts.hasKeys,
    isUnsupported: () => false,
    isOnlyVoter: () => facts.isOnlyVoter,
    leadership: () => facts.leadership,
    isCaughtUp: () => facts.isCaughtUp,
  });
  const tick = (trust: ClockTrust): void => gate.tick(9_000, 1_000, { trust, peekMs: () => 1_007 });
  const withTtl = keyed(txn(op.put('a', '', { ttlMs: 1 })));
  t.same(gate.time(), { passedMs: 0, maybePassedMs: Number.MAX_SAFE_INTEGER }, 'before the first tick');

  tick('unchecked');
  t.same(gate.time(), { passedMs: 0, maybePassedMs: 1_007 });
  t.same([gate.mayPropose, gate.admits(withTtl), gate.admits(txn(op.put('a', '')))], [false, false, true]);
  facts.hasKeys = false;
  t.notOk(gate.mayPropose, 'a slot that is not applied yet may set a TTL');
  facts.isCaughtUp = true;
  t.ok(gate.mayPropose);
  facts.isCaughtUp = false;
  t.ok(gate.mayPropose, 'its own proposals set no TTL');
  facts.leadership = 2;
  t.notOk(gate.mayPropose, "another leader's may have");

  tick('disputed');
  t.same(gate.time(), { passedMs: 1_007, maybePassedMs: 9_000 });
  t.same([gate.mayPropose, gate.admits(withTtl), gate.batchMs], [true, false, 1_000]);

  tick('unchecked');
  facts.isOnlyVoter = true;
  t.same(gate.time(), { passedMs: 1_007, maybePassedMs: 1_007 });
  t.same([gate.mayPropose, gate.admits(withTtl), gate.batchMs], [true, true, 1_007]);
});

test('the leader works off a backlog one bounded command at a time', async (t) => {
  const expired = Array.from({ length: 600 }, (_, i) => Buffer.alloc(i < 512 ? 8 : 4_096, 1));
  const sizes: number[] = [];
  const inFlight: ((response: Response) => void)[] = [];
  const expirer = new KeyExpirer({
    state: {
      hasExpiringKeys: true,
      mayHaveExpiredKeys: () => expired.length > 0,
      expiredKeys: (_nowMs, max, done) => done(null, expired.slice(0, max)),
    },
    tickMs: 100,
    passedMs: () => 1_000,
    isLeading: () => true,
    propose: (bytes, done) => {
      const command = decodeCommand(bytes);
      if (command.type === 'expire-keys') sizes.push(expired.splice(0, command.keys.length).length);
      inFlight.push(done);
    },
    onReadFailure: (error) => t.error(error),
  });
  expirer.tick();
  expirer.tick();
  t.same(sizes, [512]);
  for (const done of inFlight) done({ type: 'result', result: { type: 'done' } });
  t.same(sizes, [512, 32, 32, 24]);
});

test('a client cannot send expire-keys, however it is wrapped', async (t) => {
  const plain = encodeCommand({ type: 'expire-keys', keys: [Buffer.from('a')] });
  const noted = encodeCommand({ type: 'noted', principal: 'a', reason: 'b', command: plain });
  for (const command of [plain, noted, keyed(plain), keyed(noted)])
    t.match(refusalOfCommand({ type: 'mutate', timeoutMs: 1, command }), {
      message: 'only the leader may expire keys',
    });
  t.equal(
    refusalOfCommand({ type: 'mutate', timeoutMs: 1, command: keyed(txn(op.put('a', '', { ttlMs: 1 }))) }),
    null,
  );
});
