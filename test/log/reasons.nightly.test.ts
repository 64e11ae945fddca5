/** A replica that is not ready names the real cause, and following its advice helps. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import type { Log, OpenLogOptions } from '@kvd/log-library';
import { type Test, test } from 'tap';
import { TestAuthority } from '../security/support/certificates.js';
import { until } from '../support/kvd-process.js';
import { Counter, Counters, freeAddress, PATIENT } from './support/counters.js';

type Options = Partial<OpenLogOptions<number, number>>;

/** Also checks every status on the way. */
async function untilReason(t: Test, log: Log<number, number>, pattern: RegExp): Promise<void> {
  let reason = '';
  const matches = async (): Promise<boolean> => {
    const status = await log.status();
    reason = status.reason;
    if ((!status.ready && reason === '') || /kvctl|--[a-z]/.test(reason)) t.fail(JSON.stringify(status));
    return pattern.test(reason);
  };
  await until(matches, String(pattern), () => reason);
  t.pass(reason);
}

/** The directories are named after `name` and the id. */
async function threeReplicas(logs: Counters, name = 'r') {
  const peers = { 1: await freeAddress(), 2: await freeAddress(), 3: await freeAddress() };
  const open = (id: number, options?: Options) => logs.open(name + id, { id, peers, ...options });
  const [first, second, third] = await Promise.all([open(1), open(2), open(3)]);
  for (const log of [first, second, third]) await log.submit(1, PATIENT);
  return { peers, open, first, second, third };
}

test('without a quorum, the reason says what has become of each voter', async (t) => {
  const logs = new Counters(t);
  const { peers, open, first, second, third } = await threeReplicas(logs);
  await Promise.all([second.close(), third.close()]);
  await untilReason(
    t,
    first,
    /no quorum: 1 of 3 voters.*replica 2 cannot be reached.*ECONNREFUSED.*replica 3 cannot/,
  );

  const wiped = await logs.open('wiped', { id: 2, peers });
  await untilReason(t, first, /no quorum: 1 of 3 voters.*replica 2 has lost its disk/);
  await untilReason(t, wiped, /it lost its disk.*no quorum.*replica 3 cannot be reached/);

  const foreign = await logs.open('foreign', { id: 3, listen: await freeAddress() });
  await foreign.close();
  const impostor = await logs.open('foreign', { listen: peers[3] });
  await untilReason(t, first, /replica 3 at \S+ belongs to another cluster/);
  await impostor.close();
  await open(3);
  for (const log of [first, wiped]) await untilReason(t, log, /^$/);
});

test('during the bootstrap, the reason says why a member is missing', async (t) => {
  const logs = new Counters(t);
  const ours = new TestAuthority(logs.path('ours'), 'ours');
  const theirs = new TestAuthority(logs.path('theirs'), 'theirs');
  const tlsOf = (issuer: TestAuthority, trusted: TestAuthority, host = '127.0.0.1'): Options => {
    const { cert, key } = issuer.issue({ name: host, hosts: [host] });
    return { tlsCa: trusted.ca, tlsCert: cert, tlsKey: key };
  };
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  const tls = tlsOf(ours, ours);
  const first = await logs.open('first', { id: 1, peers, ...tls });
  await untilReason(t, first, /waiting for all founding members; replica 2 cannot be reached.*ECONNREFUSED/);
  for (const [name, options, ofFirst, ofSecond] of [
    ['plain', {}, /does not use TLS/, /accept only TLS/],
    ['wrong-ca', tlsOf(theirs, theirs), /its certificate .*CA/, /its certificate .*CA/],
    [
      'wrong-host',
      tlsOf(ours, ours, 'a.invalid'),
      /names DNS:a\.invalid/,
      /refuses this replica.*a\.invalid/,
    ],
    ['wrong-list', { ...tls, peers: { ...peers, 3: await freeAddress() } }, /founded with/, /founded with/],
  ] as const) {
    const second = await logs.open(name, { id: 2, peers, ...options });
    await untilReason(t, first, ofFirst);
    await untilReason(t, second, ofSecond);
    await second.close();
  }
  t.match(logs.eventsOf('wrong-ca'), /CA/);
  const stranger = await logs.open('stranger', { id: 2, peers, ...tlsOf(theirs, ours) });
  await untilReason(t, stranger, /replica 1 at \S+ refuses this replica.*certificate .*CA/);
  t.match(logs.eventsOf('stranger'), /not issued by the CA in tlsCa/, 'events name options, not flags');
});

test('a replica with the id of a running member is told so, and another id helps', async (t) => {
  const logs = new Counters(t);
  const { peers, first, third } = await threeReplicas(logs);
  const inUse = new RegExp(`id 3 is already in use by the member that runs at ${peers[3]}`);
  const listed = await logs.open('listed', { id: 3, peers: { ...peers, 3: await freeAddress() } });
  await untilReason(t, listed, inUse);
  await listed.close();
  const duplicate = await logs.open('duplicate', { id: 3, join: peers[1], listen: await freeAddress() });
  await untilReason(t, duplicate, inUse);
  const renamed = await logs.open('renamed', { id: 4, join: peers[1], listen: await freeAddress() });
  await untilReason(t, renamed, /not a member: call addMember\(4\) at a member/);
  await first.transferLeadership(1, PATIENT);
  await t.rejects(third.addMember(3, PATIENT), { message: inUse }, 'the leader sees the duplicate');
  await first.transferLeadership(3, PATIENT);
  await Promise.all([
    t.rejects(first.addMember(3, PATIENT), { code: 'KVD_MEMBERS_REFUSED', message: inUse }),
    t.rejects(renamed.addMember(4, PATIENT), {
      code: 'KVD_MEMBERS_REFUSED',
      message: /make this call at a member/,
    }),
    t.rejects(first.addMember(5, PATIENT), { message: /not connected: open it with the option join/ }),
  ]);
  await first.addMember(4, PATIENT);
  await untilReason(t, renamed, /^$/);
});

test('so is one that joins a cluster of one with its id, or advertises a wrong address', async (t) => {
  const logs = new Counters(t);
  const join = await freeAddress();
  await logs.open('first', { listen: join });
  const duplicate = await logs.open('duplicate', { id: 1, join, listen: await freeAddress() });
  await untilReason(t, duplicate, /id 1 is already in use/);
  const advertise = await freeAddress();
  const hidden = await logs.open('hidden', { id: 2, join, listen: await freeAddress(), advertise });
  await untilReason(t, hidden, new RegExp(`replica 1 .* has not connected to this replica at ${advertise}`));
});

test('a replica that starts slowly reports no fault', async (t) => {
  const logs = new Counters(t);
  const { open, first, second, third } = await threeReplicas(logs);
  await Promise.all([second.close(), third.close()]);
  const durableIndex = () => untilReason(t, first, /replica 3 .*starting/).then(() => 0);
  await untilReason(t, await open(3, { machine: Object.assign(new Counter(), { durableIndex }) }), /^$/);
  t.notMatch(logs.eventsOf('r3'), /fault injection|peer-refused"/);
});

test("without a leader, a lost log does not cost the machine's own storage too", async (t) => {
  const logs = new Counters(t);
  const { open, first, second, third } = await threeReplicas(logs);
  await Promise.all([first.close(), third.close()]);
  // If it leads, it steps down only after an election timeout.
  await untilReason(t, second, /no quorum.*replica 1 cannot be reached.*replica 3 cannot be reached/);
  await until(async () => (await second.status()).role !== 'leader', 'replica 2 to step down');
  rmSync(logs.path('r1/kvd-log/log'), { recursive: true });
  const machine = Object.assign(new Counter(), { total: -1, durableIndex: () => 3 });
  const log = await open(1, { machine });
  await untilReason(t, log, /lost its disk.*no quorum/);
  t.notMatch(logs.eventsOf('r1'), /snapshot-wanted/);
  await open(3);
  await untilReason(t, log, /^$/);
  t.equal(machine.total, 3);
});

test('a quarantined replica that finds no peer says what to do', async (t) => {
  const logs = new Counters(t);
  const options = { id: 1, peers: { 1: await freeAddress(), 2: await freeAddress() } };
  await (await logs.open('a', options)).close();
  rmSync(logs.path('a/kvd-log/log'), { recursive: true });
  await untilReason(t, await logs.open('a', options), /quarantined.*If there is none, restore/);
});

test('a full disk is the reason until there is space again', {
  skip: (process.platform !== 'linux' || process.getuid?.() !== 0) && 'mounting a small tmpfs takes root',
}, async (t) => {
  const logs = new Counters(t);
  mkdirSync(logs.path('a'));
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=90m', 'tmpfs', logs.path('a')]);
  t.teardown(() => spawnSync('umount', ['-l', logs.path('a')]));
  // The signal has no effect once the log is open, although the log is verified again after a failure.
  const startup = new AbortController();
  const log = await logs.open('a', { signal: startup.signal });
  startup.abort();
  const filler = logs.path('a/filler');
  await until(async () => {
    try {
      writeFileSync(filler, Buffer.alloc(90 * 2 ** 20), { flag: 'a' });
    } catch {
      // The disk is full now.
    }
    await Promise.allSettled(Array.from({ length: 5_000 }, () => log.submit(1, { timeoutMs: 200 })));
    return !(await log.status()).ready;
  }, 'the log to fail');
  await untilReason(t, log, /its log failed.*no space left/i);
  await t.rejects(
    log.read(() => undefined, { timeoutMs: 200 }),
    { message: /not ready: its log failed/ },
  );
  rmSync(filler);
  await untilReason(t, log, /^$/);
  await t.resolves(log.submit(1, PATIENT));
});

test('a refused change of members does not offer to force it', async (t) => {
  const [first, , third] = await new Counters(t).openThree();
  await first.transferLeadership(1, PATIENT);
  await third.close();
  await until(async () => (await first.status()).members[2]?.connected === false, 'the disconnection');
  await t.rejects(first.removeMember(2, PATIENT), { code: 'KVD_MEMBERS_REFUSED', message: /^(?!.*force)/ });
});
