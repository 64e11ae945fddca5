/** Tests the health findings for unhealthy clusters, using statuses in the form that replicas report. */
import { findings, type ReplicaHealth } from '@kvd/diagnostics';
import { test } from 'tap';

const DAY_MS = 86_400_000;
const members = [1, 2, 3].map((id) => ({ id, role: 'voter' }));

function up(id: number, fields: Readonly<Record<string, unknown>> = {}): ReplicaHealth {
  const role = id === 1 ? 'leader' : 'follower';
  const status = {
    role,
    ready: true,
    chosenThrough: 50,
    appliedThrough: 50,
    stateHash: 'aa',
    members,
    ...fields,
  };
  return { id, address: `10.0.0.${id}:15000`, error: '', status };
}

function down(id: number): ReplicaHealth {
  return { id, address: `10.0.0.${id}:15000`, error: 'connection refused', status: {} };
}

function said(...replicas: readonly ReplicaHealth[]): string[] {
  return findings({ replicas, nowMs: 0 }).map(({ severity, sentence }) => `${severity}: ${sentence}`);
}

test('a healthy cluster has no findings', async (t) => {
  t.same(said(up(1), up(2), up(3)), []);
  t.same(said(), [], 'nothing is known yet');
});

test('with one replica down, the findings say that the cluster still works and what to do', async (t) => {
  const [spare, gone] = findings({ replicas: [up(1), up(2), down(3)], nowMs: 0 });
  t.match(spare, { severity: 'warning', replica: 0, sentence: /cannot tolerate another failure: 2 of 3/ });
  t.match(gone, {
    replica: 3,
    sentence: /is not responding at 10\.0\.0\.3/,
    command: 'kvctl member replace 3 NEW',
  });
  const [, local] = findings({ replicas: [up(1, { local: true }), up(2), down(3)], nowMs: 0 });
  t.match(local, { command: 'kvctl cluster restart 3' }, 'on a cluster for trying');
  const [, paused] = findings({ replicas: [up(1), up(2), { ...down(3), process: 'paused' }], nowMs: 0 });
  t.match(paused, { sentence: /^Replica 3 is paused/, command: 'kvctl cluster resume 3' });
});

test('without a majority the alarm comes first', async (t) => {
  const [first] = said(up(1, { role: 'candidate' }), down(2), down(3));
  t.match(first, /^alarm: Reads and writes are unavailable: only 1 of 3 .* start replicas 2 and 3/);
  t.match(said(up(1, { role: 'follower' }), up(2), up(3))[0], /^alarm: There is no leader/);
  const cutFrom = { role: 'candidate', leader: 0 };
  const silent = { id: 3, address: '', error: 'nothing is heard of it', status: {} };
  t.match(
    said(up(1, cutFrom), up(2, { leader: 3 }), silent)[0],
    /is available, but/,
    'replica 2 hears the leader',
  );
});

test('if disks are full, the advice is to free space', async (t) => {
  const full = { role: 'stopped', reason: 'its log failed', roomLeftBytes: 0 };
  const [both] = said(up(1, full), up(2, { role: 'candidate' }), up(3, full));
  t.match(both, /only 1 of 3 .* can vote.*: free up space on the full disks of replicas 1 and 3\.$/);
  t.match(
    said(up(1, full), up(2), down(3))[0],
    /: start replica 3, and free up space on the full disk of replica 1\.$/,
  );
  const low = { roomLeftBytes: 7.9 * 1024 ** 2 };
  t.match(said(up(1), up(2, low), up(3)), [
    'alarm: The disk of replica 2 is full: 7 MiB are left, and it is using its reserved space. Free up disk space, before it stops voting.',
  ]);
  const load = { diskFreeBytes: low.roomLeftBytes };
  t.equal(said(up(1), { ...up(2, low), load }, up(3)).length, 1, 'it is said once');
});

test('a majority that lost its disks raises an alarm that recommends recovery', async (t) => {
  const known = members.map((member) => ({ ...member, incarnation: 'old' }));
  const on = (id: number, incarnation: string): ReplicaHealth =>
    up(id, { role: 'learner', incarnation, members: known });
  const [first] = findings({ replicas: [on(1, 'old'), on(2, 'new'), on(3, 'new')], nowMs: 0 });
  t.match(first, {
    severity: 'alarm',
    sentence: /replicas 2 and 3 lost their disks/,
    command: /^kvctl recover/,
  });
  t.match(said(on(1, 'old'), on(2, 'old'), on(3, 'new'))[0], /^alarm: There is no leader/, 'two are enough');
});

test('replicas that applied the same slots must have the same data', async (t) => {
  t.match(said(up(1), up(2), up(3, { stateHash: 'bb' }))[0], /^alarm: Replicas \d and 3 have different data/);
  t.same(said(up(1), up(2), up(3, { stateHash: 'bb', appliedThrough: 49 })), [], 'it is not as far yet');
});

test('a certificate is reported before it expires', async (t) => {
  const ends = (days: number): string[] => {
    const tls = { certExpires: new Date(days * DAY_MS).toISOString(), caExpires: '2100-01-01', problem: '' };
    return said(up(1, { tls }), up(2), up(3));
  };
  t.same(ends(31), []);
  t.match(ends(29), [/^warning: .* expires in 29 days/]);
  t.match(ends(2), [/^alarm: /]);
  t.match(ends(-1), [/^alarm: .* has expired/]);
});

test('a full disk is an alarm, a slow one a warning', async (t) => {
  const load = { diskFreeBytes: 200 * 1024 ** 2, syncMs: 900 };
  t.match(said({ ...up(1), load }, up(2), up(3)), [
    /^alarm: .*200 MiB left/,
    /^warning: .*takes 900 ms\. It is the leader/,
  ]);
  const slow = findings({ replicas: [up(1), { ...up(2), load: { syncMs: 900 } }, up(3)], nowMs: 0 });
  t.match(slow, [{ sentence: /is not the leader/, command: '' }], 'another leader would not help');
});

test('data corruption on a disk is reported', async (t) => {
  const repairs = [{ atMs: DAY_MS, part: 'log', reason: 'a checksum is wrong' }];
  const [told = ''] = said(up(1), up(2), up(3, { repairs }));
  t.match(
    told,
    /^warning: Replica 3 found its log corrupted on 1970-01-02.*checksum is wrong.*delete the file repairs/,
  );
});

test('only a throttled token is reported', async (t) => {
  const use = { token: 'shop', requestsPerSecond: 9_000, bytesPerSecond: 2_048, heldBack: true };
  const busiest = [use, { ...use, token: 'quiet', heldBack: false }];
  const told = said(up(1, { busiest }), up(2), up(3));
  t.equal(told.length, 1);
  t.match(told[0], /^note: The token shop sends 9000 requests and 2 KiB per second/);
});

test('a snapshot transfer reports its progress', async (t) => {
  const copying = { from: 1, bytes: 300 * 1024 ** 2, ofBytes: 900 * 1024 ** 2, leftMs: 45_000 };
  t.same(said(up(1), up(2), up(3, { role: 'learner', appliedThrough: 0, copying })), [
    'note: Replica 3 is receiving a snapshot from replica 1: 300 MiB of about 900 MiB, 45 s left.',
  ]);
  const unknown = { from: 1, bytes: 1024 ** 2, ofBytes: null, leftMs: null };
  t.match(said(up(1), up(2), up(3, { role: 'learner', copying: unknown }))[0], /: 1 MiB so far\.$/);
});

test('a leader on an older release than the others holds back the cluster version', async (t) => {
  const [only, ...more] = said(
    up(1, { level: 4, ownLevel: 4 }),
    up(2, { ownLevel: 5 }),
    up(3, { ownLevel: 5 }),
  );
  t.match(only, /^note: Replica 1, the leader, runs an older release .* version stays at 4/);
  t.same(more, []);
  t.same(
    said(up(1, { level: 4, ownLevel: 5 }), up(2, { ownLevel: 4 }), up(3)),
    [],
    'a newer leader says so itself',
  );
});

test('a held upgrade is reported until it is finalized', async (t) => {
  const held = { level: 6, ownLevel: 7, holdsUpgrade: true };
  const old = { level: 6, ownLevel: 6 };
  t.match(said(up(1, held), up(2, held), up(3, { ...held, holdsUpgrade: false })), [
    /^note: The upgrade is held at cluster version 6/,
  ]);
  t.match(said(up(1, old), up(2, held), up(3, held)), [/upgraded, too, and the upgrade is finalized/]);
  t.same(said(up(1, held), up(2, held), up(3, old)), [], 'it cannot be finalized yet');
  const finalized = { ...held, level: 7 };
  t.same(said(up(1, finalized), up(2, finalized), up(3, finalized)), [], 'the flag may stay');
});

test('a replica ID that is running twice raises a single alarm', async (t) => {
  const twins = [{ id: 3, addresses: ['10.0.0.3:15000', '10.0.0.9:15000'] }];
  const [only, ...more] = said(
    up(1, { twins }),
    up(2, { twins }),
    up(3, { role: 'stopped', ready: false, reason: 'x' }),
  );
  t.match(only, /^alarm: Replica 3 is running twice, .* at 10\.0\.0\.3:15000 and 10\.0\.0\.9:15000\./);
  t.same(
    more.filter((sentence) => sentence.startsWith('alarm')),
    [],
  );
});

test('only commands that can help are suggested', async (t) => {
  const commands = (...replicas: readonly ReplicaHealth[]): string[] =>
    findings({ replicas, nowMs: 0 }).flatMap(({ command }) => (command === '' ? [] : [command]));
  const ended = (id: number): ReplicaHealth => ({ ...down(id), error: 'its certificate has expired' });
  const RENEW = 'kvctl cert renew --dir tls';
  const alone = up(1, { role: 'candidate' });
  t.same(commands(up(1), up(2), ended(3)), [RENEW]);
  t.same(commands(alone, ended(2), ended(3)), [RENEW, RENEW, RENEW]);
  t.same(
    commands(alone, down(2), down(3)),
    ['kvctl recover plan DIRECTORY'],
    'no majority can replace anybody',
  );
  const only = { ...up(1, { members: members.slice(0, 1) }), load: { syncMs: 900 } };
  t.same(commands(only), [], 'nobody else could lead');
  t.match(said(only), [/takes 900 ms/]);
});

test('a new replica of a recovered cluster is not reported as a billion slots behind', async (t) => {
  const far = { chosenThrough: 1_000_065_448, appliedThrough: 1_000_065_448 };
  t.same(said(up(1, far), up(2, far), up(3, { chosenThrough: 0, appliedThrough: 0 })), [
    'note: Replica 3 has no data yet, and is catching up automatically.',
  ]);
});

test('replicas that are stuck on a command raise one alarm, which names the command and the remedy', async (t) => {
  const brief = { slot: 51, index: 2, type: 'txn', error: 'RangeError' };
  const command = { type: 'txn', keys: [{ key: 'a\u001b[2J' }, { keyBase64: '/w==' }], token: 'shop' };
  const stuck = (id: number, applyFailure: object): ReplicaHealth =>
    up(id, { role: 'follower', ready: false, reason: 'it is stuck', chosenThrough: 500, applyFailure });
  const all = (applyFailure: object): string[] => said(...[1, 2, 3].map((id) => stuck(id, applyFailure)));
  const [only, ...others] = all({ ...brief, details: { command, message: 'too deep' } });
  t.same(others, [], 'nothing about elections, or about catching up');
  t.match(
    only,
    'replicas 1, 2 and 3 at slot 51: command 51:2 (txn "a\\u001b[2J" base64:/w==, token "shop") fails with RangeError: too deep.',
  );
  t.match(only, 'docs/guide/BACKUP.md');
  t.match(all(brief), [/command 51:2 \(txn\) fails with RangeError \(use an admin token to see details\)/]);
  t.match(all({ ...brief, index: null, type: null }), [/processing of the batch as a whole fails/]);
  const past = { appliedThrough: 60, chosenThrough: 60 };
  t.match(
    said(up(1, past), up(2, past), stuck(3, brief))[0],
    /stops replica 3 .*applied by replicas 1 and 2, so a snapshot/,
  );
});

/** The status fields of a cluster whose leader, replica 1, is at berlin. Replicas 2 and 3 are at paris. */
function atSites(fields: Readonly<Record<string, unknown>>, paris: object = {}): Record<string, unknown> {
  const voter = { role: 'voter', connected: true, chosenThrough: 50 };
  return {
    site: 'berlin',
    members: [
      { ...voter, id: 1, site: 'berlin' },
      ...[2, 3].map((id) => ({ ...voter, id, site: 'paris', ...paris })),
    ],
    layout: { sites: [{ name: 'berlin' }, { name: 'paris' }], warnings: [] },
    ...fields,
  };
}

test('a site is down only if none of its members responds', async (t) => {
  const leader = up(1, atSites({}));
  t.notMatch(said(leader, up(2), down(3)).join(), /Site/);
  t.match(
    said(leader, down(2), down(3)).join(),
    'warning: Site paris is down or cut off: replicas 2 and 3 are',
  );
});

test('a risky layout is a warning', async (t) => {
  const layout = { sites: [], warnings: ['the cluster does not survive the loss of site paris'] };
  t.same(said(up(1, atSites({ layout })), up(2), up(3)), [
    'warning: The cluster does not survive the loss of site paris.',
  ]);
  t.match(
    said(up(1), up(2, atSites({ layout })), up(3)).join(),
    'loss of site paris',
    'known only to a follower',
  );
});

test('a leader outside the first preferred site is a note that says why', async (t) => {
  const noteOf = (fields: object, paris: object = {}): string =>
    said(up(1, atSites({ preferredSites: ['paris', 'berlin'], ...fields }, paris)), up(2), up(3)).join();
  t.equal(noteOf({ preferredSites: ['berlin'] }), '');
  t.match(noteOf({}), /^note: The leader, replica 1, is at berlin instead of .* paris\. .*hold-down time/);
  t.match(noteOf({ leaderPinned: true }), /because move-leader pinned it/);
  t.match(noteOf({}, { role: 'witness' }), /has no voter that could lead/);
  t.match(noteOf({}, { connected: false }), /no voter there can be reached/);
  t.match(noteOf({ chosenThrough: 5_000 }), /no voter there has caught up/);
});
