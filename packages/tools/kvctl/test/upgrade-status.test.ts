/** Tests `kvctl upgrade status` in situations that are hard to arrange with real replicas. */
import { test } from 'tap';
import type { ReplicaReport } from '../src/replicas.js';
import { type UpgradeStatus, upgradeStatusOf } from '../src/upgrade/upgrade-status.js';
import { upgradeText } from '../src/upgrade/upgrade-text.js';

const connected = (id: number) => ({
  id,
  address: `r${id}:1`,
  connected: true,
  level: 7,
  holdsUpgrade: false,
});

function up(id: number, fields: object = {}): ReplicaReport {
  const role = id === 1 ? 'leader' : 'follower';
  const status = { role, level: 6, ownLevel: 7, dataLevel: 6, members: [1, 2].map(connected), ...fields };
  return { id, address: `r${id}:1`, reachable: true, error: '', status };
}

const down = (id: number): ReplicaReport => ({
  id,
  address: `r${id}:1`,
  reachable: false,
  error: '',
  status: {},
});
const statusOf = (...reports: ReplicaReport[]) => upgradeStatusOf(reports) as UpgradeStatus;

test('a hold is seen although only the leader can reach the member that has it', async (t) => {
  const members = [connected(1), { ...connected(2), holdsUpgrade: true }];
  const status = statusOf(up(1, { members }), down(2));
  t.match(status, { phase: 'held', members: [{}, { reachable: false, ownLevel: 7, holdsUpgrade: true }] });
  t.same(status.blockers, []);
});

test('members that are down or cut off, and a missing leader, block finalizing', async (t) => {
  const members = [connected(1), { ...connected(2), connected: false, level: null }];
  t.same(statusOf(up(1, { members }), up(2)).blockers, ['replica 2 is not connected to the leader']);
  const status = statusOf(up(1, { members, role: 'follower' }), down(2));
  t.same(status.blockers, ['replica 2 cannot be reached', 'no leader can be reached']);
  t.match(upgradeText(status), /UNREACHABLE[^]*in progress and not held/);
});

test('an interrupted finalization rules out a rollback', async (t) => {
  const status = statusOf(up(1, { holdsUpgrade: true, dataLevel: 7 }), up(2));
  t.match(status, { phase: 'finalizing', level: 6, canRollBack: false });
  t.match(upgradeText(status), /run kvctl upgrade finalize again\nrollback: not possible/);
});

test('a hold that was left on applies to the next release', async (t) => {
  const current = { level: 7, dataLevel: 7, holdsUpgrade: true };
  t.match(statusOf(up(1, current), up(2, current)), { phase: 'complete', canRollBack: false });
  const next = { ...current, ownLevel: 8 };
  t.match(statusOf(up(1, next), up(2, next)), { phase: 'held', targetLevel: 8, canRollBack: true });
});
