/** A replica catches up under writes, even if its snapshot takes longer to transfer than the log is retained. */
import { randomBytes } from 'node:crypto';
import { type Command, NO_ORIGIN } from '@kvd/store-protocol';
import { test } from 'tap';
import { commit, startWithRoles } from './support/cluster-roles.js';

const RETAINED_SLOTS = 10;
const WRITE_INTERVAL_MS = 100;
const LINK_BYTES_PER_S = 200_000;

function put(key: string, bytes: number): Command {
  return { type: 'put', origin: NO_ORIGIN, key: Buffer.from(key), value: randomBytes(bytes) };
}

/** Returns at the moment when a follower has installed a snapshot that took about ten seconds, under writes. */
async function afterLongTransfer() {
  const roles = await startWithRoles({ snapshotSlots: RETAINED_SLOTS, alpha: 4 });
  const { cluster, leader, follower } = roles;
  const peers = cluster.others(follower);
  const status = (id: number) => cluster.at(id).replica.status();
  /** Returns whether the follower was seen to receive a snapshot. */
  const writeFor = (ms: number): boolean => {
    let wasCopying = false;
    for (let passed = 0; passed < ms; passed += WRITE_INTERVAL_MS) {
      commit(cluster, leader, put('small', 10));
      cluster.advance(WRITE_INTERVAL_MS);
      wasCopying ||= Boolean(status(follower).copying);
    }
    return wasCopying;
  };
  cluster.isolate(follower);
  for (let i = 0; i < 40; i += 1) commit(cluster, leader, put(`large${i}`, 50_000));
  cluster.until(() => peers.every((id) => status(id).cutThrough > status(follower).chosenThrough));
  for (const id of peers) {
    cluster.slowDown(id, follower, LINK_BYTES_PER_S);
    cluster.reconnect(id, follower);
  }
  cluster.until(() => Boolean(status(follower).copying));
  const sender = status(follower).copying?.from as number;
  const { appliedThrough } = status(follower);
  cluster.until(() => {
    // These writes add up to several pages of the log.
    for (let i = 0; i < 4; i += 1) commit(cluster, leader, put('small', 10));
    return status(follower).appliedThrough > appliedThrough;
  });
  const retained = (): number =>
    Math.max(...peers.map((id) => status(id).chosenThrough - status(id).cutThrough));
  const lag = (): number => status(leader).appliedThrough - status(follower).appliedThrough;
  return { ...roles, sender, writeFor, retained, lag };
}

test('one snapshot is enough, however many slots were chosen during its transfer', async (t) => {
  const { writeFor, lag } = await afterLongTransfer();
  t.ok(lag() > 10 * RETAINED_SLOTS, `the snapshot is ${lag()} slots old`);
  t.equal(writeFor(10_000), false, 'no second snapshot');
  t.ok(lag() < RETAINED_SLOTS, `it lags by ${lag()} slots`);
});

test('the log is not retained for a receiver that has gone', async (t) => {
  const { cluster, follower, retained } = await afterLongTransfer();
  cluster.isolate(follower);
  t.ok(retained() > 10 * RETAINED_SLOTS);
  cluster.advance(70_000);
  t.ok(retained() < 3 * RETAINED_SLOTS, `${retained()} slots are retained`);
});

test('a receiver whose sender has gone catches up from another replica', async (t) => {
  const { cluster, sender, lag } = await afterLongTransfer();
  cluster.isolate(sender);
  cluster.advance(90_000);
  t.ok(lag() < RETAINED_SLOTS, `it lags by ${lag()} slots`);
});
