import { join } from 'node:path';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { http, KvdProcess, peersOf, status, until, untilReady } from '../support/kvd-process.js';

const FAST = { KVD_ELECTION_TIMEOUT_MS: '300', KVD_HEARTBEAT_MS: '40' };

interface Members {
  readonly slot: number;
  readonly done: boolean;
  readonly leader: number;
  readonly members: readonly {
    readonly id: number;
    readonly address: string;
    readonly role: string;
    readonly incarnation: string;
    readonly note: string;
  }[];
  readonly waiting: readonly { readonly id: number }[];
}

/**
 * The members as the leader reports them, requested through any replica; null if there is no leader, or it has only
 * just taken over.
 */
async function members(port: number): Promise<Members | null> {
  const { status: code, text } = await http(port, 'GET', '/v1/members');
  return code === 200 ? (JSON.parse(text) as Members) : null;
}

async function change(port: number, what: object): Promise<void> {
  const body = JSON.stringify({ change: what });
  let last = '';
  await until(
    async () => {
      const reply = await http(port, 'POST', '/v1/members', { body });
      last = reply.text;
      return reply.status === 200;
    },
    `the change ${body}`,
    () => last,
  );
}

async function untilRole(port: number, id: number, role: string): Promise<Members> {
  let found: Members | null = null;
  await until(
    async () => {
      found = await members(port);
      return found?.done === true && found.members.find((member) => member.id === id)?.role === role;
    },
    `replica ${id} to be a ${role}`,
    () => JSON.stringify(found),
  );
  return found as unknown as Members;
}

/** Stderr without log lines: the human-readable messages. */
function messages(kvd: KvdProcess): string[] {
  return kvd.stderr.split('\n').filter((line) => line !== '' && !line.startsWith('{'));
}

async function ends(t: Test, kvd: KvdProcess, exitCode: number, why: RegExp): Promise<void> {
  t.equal(await kvd.ended, exitCode, kvd.stderr.slice(-2_000));
  t.match(messages(kvd).join('\n'), why);
  t.equal(messages(kvd).length, 1, 'one line');
}

test('a replica joins a running cluster, becomes a voter, changes its address, is removed, and cannot rejoin', async (t) => {
  const directory = t.testdir({});
  const ports = await freePorts(5);
  const [first = 0, , , fourth = 0, elsewhere = 0] = ports;
  const initialMembers = ports.slice(0, 3);
  const data = (id: number): string => join(directory, `${id}`);
  const run = (id: number, ...more: readonly string[]): KvdProcess =>
    new KvdProcess(t, ['--id', `${id}`, '--data', data(id), ...more], FAST);
  const asked = initialMembers.map((port) => `127.0.0.1:${port}`).join(',');

  const early = run(4, '--join', asked, '--listen', `127.0.0.1:${fourth}`);
  await until(() => early.stderr.includes('join-waits'), 'its log to say that nobody answers');
  t.equal(early.stdout, '', 'it is not ready before it has found its cluster');
  t.equal(await early.kill('SIGTERM'), 0, 'and can be stopped while it waits');
  await ends(
    t,
    run(4, '--listen', `127.0.0.1:${fourth}`),
    2,
    /knows none of its members yet: --join must name one of them/,
  );

  await Promise.all(initialMembers.map((_, i) => run(i + 1, '--peers', peersOf(initialMembers)).ready()));
  await untilReady(first);
  for (let i = 0; i < 20; i += 1) await http(first, 'PUT', `/v1/kv/k${i}`, { body: `v${i}` });
  const joined = run(4, '--join', asked, '--listen', `127.0.0.1:${fourth}`);
  await joined.ready();
  t.equal(joined.stdout, `kvd ready: replica 4, 127.0.0.1:${fourth}\n`);
  const { clusterId } = await status(first);
  t.equal((await http(first, 'PUT', '/v1/kv/late', { body: 'x' })).status, 200);
  await until(
    async () => (await http(fourth, 'GET', '/v1/kv/late?consistency=stale')).status === 200,
    'replica 4 to catch up',
    () => joined.stderr.slice(-2_000),
  );
  t.match(await status(fourth), { role: 'learner', clusterId, revision: 21 });
  const waiting = await members(first);
  t.match(waiting?.waiting, [{ id: 4 }]);
  t.strictSame(
    waiting?.members.map(({ id }) => id),
    [1, 2, 3],
    'it is not a member yet',
  );

  await change(first, { type: 'add', id: 4 });
  const { incarnation } = (await untilRole(first, 4, 'voter')).members[3] ?? {};
  t.equal(incarnation, (await status(fourth))['incarnation']);
  await untilReady(fourth);
  t.equal((await http(fourth, 'PUT', '/v1/kv/at4', { body: 'y' })).status, 200);
  t.match((await http(fourth, 'GET', '/metrics')).text, /^kvd_members\{role="voter",replica="4"\} 4$/m);

  t.equal(await joined.kill('SIGTERM'), 0);
  const again = await run(4).ready();
  t.equal(
    again.stdout,
    `kvd ready: replica 4, 127.0.0.1:${fourth}\n`,
    'its log has its address and the members',
  );
  await untilReady(fourth);
  t.match(await status(fourth), { incarnation, role: /follower|candidate|leader/ });
  t.equal(await again.kill('SIGTERM'), 0);

  const moved = await run(
    4,
    '--listen',
    `127.0.0.1:${elsewhere}`,
    '--advertise',
    `127.0.0.1:${elsewhere}`,
  ).ready();
  await until(
    async () =>
      (await members(first))?.members.some(({ address }) => address.endsWith(`:${elsewhere}`)) ?? false,
    'the configuration to have its new address',
  );
  t.match((await untilRole(first, 4, 'voter')).members[3], { incarnation });
  await untilReady(elsewhere);

  await change(first, { type: 'remove', id: 4 });
  const why = /^kvd: replica 4 was removed from the cluster \(configuration of slot \d+\)$/;
  await ends(t, moved, 6, why);
  const before = await status(first);
  await ends(t, run(4, '--join', asked, '--listen', `127.0.0.1:${elsewhere}`), 6, why);
  const { leader, ballot } = before;
  t.match(await status(first), { leader, ballot }, 'the leader and its ballot are the same as before');
  t.strictSame(
    (await members(first))?.members.map(({ id }) => id),
    [1, 2, 3],
  );
});

test('a cluster whose membership changed since bootstrap moves to new addresses repeatedly', async (t) => {
  const directory = t.testdir({});
  const [old = 0, ...ports] = await freePorts(17);
  const at = (port: number | undefined): string => `127.0.0.1:${port}`;
  const start = (id: number, data: string, more: readonly string[]): KvdProcess =>
    new KvdProcess(t, ['--id', `${id}`, '--data', join(directory, data), ...more], FAST);
  const run = (id: number, ...more: readonly string[]): Promise<KvdProcess> =>
    start(id, `${id}`, more).ready();
  const initialMember = ['--peers', `1=${at(old)}`];
  let running = [await run(1, ...initialMember)];
  const add = async (id: number, to: number): Promise<void> => {
    const [port] = ports.splice(0, 1);
    running.push(await run(id, '--join', at(to), '--listen', at(port)));
    await change(to, { type: 'add', id });
    await untilRole(to, id, 'voter');
  };
  await untilReady(old);
  // A founder adds no member while its --peers lists only itself.
  await running[0]?.kill('SIGTERM');
  running = [await run(1, '--advertise', at(old))];
  await untilReady(old);
  await add(2, old);
  await add(3, old);
  t.equal((await http(old, 'PUT', '/v1/kv/a', { body: 'kept' })).status, 200);

  /**
   * Stops all replicas, and starts those in `ids` at new addresses. Each command line is built from these addresses.
   */
  const move = async (ids: readonly number[], commandOf: (id: number, places: Places) => string[]) => {
    await Promise.all(running.map((kvd) => kvd.kill('SIGTERM')));
    const places = new Map(ids.map((id) => [id, ports.shift() ?? 0]));
    running = await Promise.all(ids.map((id) => run(id, ...commandOf(id, places))));
    return isThere(places);
  };
  const isThere = async (places: Places): Promise<number> => {
    const [first = 0] = places.values();
    await untilReady(first);
    t.equal((await http(first, 'GET', '/v1/kv/a')).text, 'kept');
    const wanted = [...places].map(([id, port]) => `${id} ${at(port)}`).join();
    const listed = async (): Promise<string | undefined> =>
      (await members(first))?.members.map(({ id, address }) => `${id} ${address}`).join();
    await until(async () => (await listed()) === wanted, `the members to be ${wanted}`);
    return first;
  };
  const peers = (_: number, places: Places): string[] => [
    '--peers',
    [...places].map(([id, port]) => `${id}=${at(port)}`).join(),
  ];
  const joins = (id: number, places: Places): string[] => [
    '--listen',
    at(places.get(id)),
    '--join',
    [...places.values()].map(at).join(),
  ];
  await move([1, 2, 3], joins);
  const first = await move([1, 2, 3], (id, places) => (id === 2 ? joins : peers)(id, places));

  const [one, two, away] = running as [KvdProcess, KvdProcess, KvdProcess];
  await away.kill('SIGTERM');
  running = [one, two];
  await add(4, first);
  await change(first, { type: 'remove', id: 2 });
  t.equal(await two.ended, 6);
  const stranger = await start(1, 'stranger', initialMember).ready();
  const now = await move([1, 3, 4], peers);
  t.pass('replica 3 was away, and did not know of replica 4');
  await running[2]?.kill('SIGTERM');
  const tooFew = start(4, '4', ['--peers', `1=${at(now)},4=${at(ports[0])}`]);
  await ends(
    t,
    tooFew,
    2,
    /existing cluster, but the initial members given are '1=.*its known members are 1, 3, 4/,
  );
  t.equal((await status(old))['role'], 'leader', 'another cluster at an old address is left alone');
  t.equal(await stranger.kill('SIGTERM'), 0);
});

/** The port of each replica. */
type Places = ReadonlyMap<number, number>;
