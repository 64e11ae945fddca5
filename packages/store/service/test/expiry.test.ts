/** The leader's timer for keys with a TTL, and what a replica does while its clock is not confirmed (EXPIRY.md). */
import { decodeCommand, encodeCommand, op, type Response, type TxnOperation } from '@kvd/store-protocol';
import { test } from 'tap';
import type { ClockTrust } from '../src/api.js';
import { LeaderClock } from '../src/expiry/leader-clock.js';
import { KeyExpirer } from '../src/expiry/key-expirer.js';
import { refusalOfCommand } from '../src/requests/client-commands.js';

const LEADING = {
  tickMs: 100,
  clock: { nowMs: 1_000, trust: 'confirmed' },
  isLeading: () => true,
  hasWaitingReads: () => false,
  drain: () => undefined,
} as const;
const origin = { session: 0, sequence: 0, lowestUnanswered: 0 };
const txn = (operation: TxnOperation): Uint8Array =>
  encodeCommand({ type: 'txn', origin, compares: [], success: [], failure: [operation] });
const keyed = (command: Uint8Array): Uint8Array =>
  encodeCommand({ type: 'keyed', idempotencyKey: Buffer.from('k'), command });

const withTtl = (ttlMs: number): Uint8Array => keyed(txn(op.put('a', '', { ttlMs })));

test('the leader proposes, and accepts a TTL, only as far as its clock can be trusted', async (t) => {
  const facts = { isOnlyVoter: false };
  const state = { hasExpiringKeys: false, hasQueues: false, expiryClockMs: 0 };
  const leadership = { isEstablished: true, term: 0 };
  const clock = new LeaderClock({
    state,
    leadership,
    isOnlyVoter: () => facts.isOnlyVoter,
  });
  const tick = (trust: ClockTrust, disputedMs = 0): void =>
    clock.tick(1_000, { trust, disputedMs, peekMs: () => 1_007 });

  tick('unchecked');
  t.match(clock.admit(withTtl(86_400_000)), /confirmed/);
  t.equal(clock.admit(txn(op.put('a', ''))), null);
  t.same([clock.mayPropose, clock.canJudge(withTtl(1))], [false, false], 'an inherited slot may set a TTL');
  leadership.term = 1;
  t.same([clock.mayPropose, clock.canJudge(withTtl(1))], [true, true], 'its own proposals set none');
  state.hasExpiringKeys = true;
  t.notOk(clock.mayPropose);
  state.hasExpiringKeys = false;
  leadership.term = 0;
  t.notOk(clock.mayPropose, "another leader's proposals may set a TTL");

  tick('disputed', 2_000);
  t.same([clock.mayPropose, clock.batchMs], [true, 1_000]);
  t.equal(clock.admit(withTtl(60_000)), null);
  t.match(clock.admit(withTtl(5_000)), /uncertain by 2000 ms/);

  tick('unchecked');
  facts.isOnlyVoter = true;
  t.same([clock.mayPropose, clock.admit(withTtl(1)), clock.batchMs], [true, null, 1_007]);
  state.expiryClockMs = 3_601_007;
  t.match(clock.admit(withTtl(60_000)), /uncertain by 3600000 ms/);
  t.match(clock.admit(txn(op.put('a', '', { expiresMs: 60_000 }))), /uncertain/);
});

test('an expiry clock that is ahead is set back, after the keys that it has expired are deleted', async (t) => {
  const expired = [Buffer.from('a')];
  const proposed: string[] = [];
  const expirer = new KeyExpirer({
    state: {
      hasExpiringKeys: true,
      expiryClockMs: 9_000,
      mayHaveExpiredKeys: () => expired.length > 0,
      expiredKeys: (_nowMs, _max, done) => done(null, expired.splice(0)),
    },
    ...LEADING,
    propose: (bytes, done) => {
      proposed.push(decodeCommand(bytes).type);
      done({ type: 'result', result: { type: 'done' } });
    },
    onReadFailure: (error) => t.error(error),
  });
  expirer.tick();
  expirer.tick();
  t.same(proposed, ['expire-keys', 'rewind-expiry-clock']);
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
      expiryClockMs: 0,
    },
    ...LEADING,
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
