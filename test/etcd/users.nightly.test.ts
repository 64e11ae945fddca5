/**
 * Users of the etcd API on three replicas: a login at one replica is valid at all of them, until the user's password
 * changes.
 */
import { Agent, request } from 'node:http';
import { freePorts } from '@kvd/processes';
import { test, type Test } from 'tap';
import { kvctlBin, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { withWrongSignature } from '../security/support/forged-token.js';
import { until } from '../support/kvd-process.js';

interface Answer {
  readonly code?: number;
  readonly message?: string;
  readonly token?: string;
  readonly kvs?: readonly { readonly value: string }[];
}

const INVALID_TOKEN = { code: 16, message: 'etcdserver: invalid auth token' };
const base64 = (text: string): string => Buffer.from(text).toString('base64');

class Users {
  readonly cluster: TestCluster;
  readonly #ports: readonly number[];

  private constructor(cluster: TestCluster, ports: readonly number[]) {
    this.cluster = cluster;
    this.#ports = ports;
  }

  /** A cluster with the users root and app, and authentication enabled. All setup requests are sent to followers. */
  static async start(t: Test): Promise<Users> {
    const ports = await freePorts(3);
    const flagsOf = (id: number) => ['--etcd', `127.0.0.1:${ports[id - 1]}`];
    const cluster = await startCluster({ replicas: 3, flagsOf });
    t.teardown(() => cluster.close());
    const users = new Users(cluster, ports);
    const [one, other] = await users.followers();
    const range = { key: base64('app/'), range_end: base64('app0') };
    const steps = [
      ['role/add', { name: 'app' }],
      ['role/grant', { name: 'app', perm: { permType: 'READWRITE', ...range } }],
      ['user/add', { name: 'app', password: 'one' }],
      ['user/grant', { user: 'app', role: 'app' }],
      ['user/add', { name: 'root', options: { no_password: true } }],
      ['user/grant', { user: 'root', role: 'root' }],
    ] as const;
    for (const [i, [path, body]] of steps.entries())
      t.equal((await users.ask(i % 2 === 0 ? one : other, `auth/${path}`, body)).code, undefined, path);
    t.match(await users.ask(one, 'auth/enable', {}), { message: /the user root has no password/ });
    await users.ask(one, 'auth/user/changepw', { name: 'root', password: 'known' });
    t.equal((await users.ask(other, 'auth/enable', {})).code, undefined);
    return users;
  }

  async followers(): Promise<readonly [number, number]> {
    const leader = await this.cluster.leader();
    const [one = 0, other = 0] = [1, 2, 3].filter((id) => id !== leader);
    return [one, other];
  }

  /** Sends a request on its own connection, unless an agent is given. */
  ask(id: number, path: string, body: object, token = '', agent?: Agent): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const headers = token === '' ? {} : { authorization: token };
      const options = { port: this.#ports[id - 1], path: `/v3/${path}`, method: 'POST', headers };
      const asked = request({ ...options, ...(agent && { agent }) }, (response) => {
        let text = '';
        response.on('data', (part: Buffer) => (text += part.toString()));
        response.on('end', () => resolve(JSON.parse(text) as Answer));
      });
      asked.on('error', reject);
      asked.end(JSON.stringify(body));
    });
  }

  async logIn(id: number, name: string, password: string): Promise<string> {
    const { token, message = '' } = await this.ask(id, 'auth/authenticate', { name, password });
    if (token === undefined) throw new Error(`${name} cannot log in at replica ${id}: ${message}`);
    return token;
  }

  put(id: number, key: string, token: string): Promise<Answer> {
    return this.ask(id, 'kv/put', { key: base64(key), value: base64('1') }, token);
  }
}

test('users of the etcd API', async (t) => {
  const users = await Users.start(t);
  // The order matters: the subtests kill the first leader, and disable authentication for a while.
  await t.test('password guessing does not stall other clients', (each) => guessing(each, users));
  await t.test('a login is valid at every replica, and is invalidated by a password change', (each) =>
    logins(each, users),
  );
  await t.test('kvctl lists users as tokens, and grants permissions to tokens', (each) =>
    tokens(each, users),
  );
});

async function logins(t: Test, users: Users): Promise<void> {
  const [one, other] = await users.followers();
  const many = await Promise.all(Array.from({ length: 100 }, () => users.logIn(one, 'app', 'one')));
  const app = many[0] ?? '';
  for (const id of [1, 2, 3]) {
    t.equal((await users.put(id, 'app/1', app)).code, undefined, `replica ${id} knows the login`);
    t.match(await users.put(id, 'other', app), { code: 7, message: 'etcdserver: permission denied' });
  }
  t.match(await users.put(one, 'app/1', withWrongSignature(app)), INVALID_TOKEN, 'a wrong signature');
  t.match(await users.put(one, 'app/1', 'anything'), INVALID_TOKEN, 'clients then log in again');

  const leader = await users.cluster.leader();
  await users.cluster.kill(leader);
  await users.cluster.leader();
  t.equal((await users.put(other, 'app/1', app)).code, undefined, 'it outlives the leader');

  const root = await users.logIn(other, 'root', 'known');
  await users.ask(other, 'auth/user/grant', { user: 'app', role: 'root' }, root);
  await users.ask(other, 'auth/user/revoke', { name: 'app', role: 'root' }, root);
  t.equal((await users.put(one, 'app/1', root)).code, undefined, 'an admin who ends ends no other login');
  await users.ask(other, 'auth/user/changepw', { name: 'app', password: 'two' }, root);
  t.match(await users.put(one, 'app/1', app), INVALID_TOKEN);
  t.match(await users.ask(one, 'auth/authenticate', { name: 'app', password: 'one' }), { code: 3 });
  const second = await users.logIn(one, 'app', 'two');
  t.equal((await users.put(other, 'app/1', second)).code, undefined);

  await users.ask(one, 'auth/user/delete', { name: 'app' }, root);
  t.match(await users.put(other, 'app/1', second), INVALID_TOKEN);
  await users.ask(one, 'auth/user/add', { name: 'app', password: 'two' }, root);
  t.match(await users.put(other, 'app/1', second), INVALID_TOKEN, 'a later user of this name is another one');
  await users.ask(one, 'auth/user/grant', { user: 'app', role: 'app' }, root);
  await users.cluster.start(leader);
  const serves = (): Promise<boolean> => users.put(leader, 'app/1', root).then(Boolean, () => false);
  await until(serves, 'the old leader to serve etcd clients again');
}

async function guessing(t: Test, users: Users): Promise<void> {
  const id = await users.cluster.leader();
  const root = await users.logIn(id, 'root', 'known');
  const [agent, answers] = [new Agent({ keepAlive: true, maxSockets: 200 }), new Map<number, number>()];
  t.teardown(() => agent.destroy());
  const guess = async (): Promise<void> => {
    for (;;) {
      const { code = 0 } = await users.ask(
        id,
        'auth/authenticate',
        { name: 'app', password: 'x' },
        '',
        agent,
      );
      answers.set(code, (answers.get(code) ?? 0) + 1);
    }
  };
  // Their connections are closed at the end of the test.
  for (let i = 0; i < 24; i += 1) guess().catch(() => undefined);
  await until(() => (answers.get(3) ?? 0) > 0, 'the first guesses to be refused');
  let slowestMs = 0;
  for (let i = 0; i < 200; i += 1) {
    const beganMs = performance.now();
    t.equal((await users.put(id, `app/${i}`, root)).code, undefined);
    slowestMs = Math.max(slowestMs, performance.now() - beganMs);
  }
  t.ok(slowestMs < 1_000, `the slowest write took ${Math.round(slowestMs)} ms`);
  t.ok(await users.logIn(id, 'app', 'one'), 'somebody else gets in');
}

async function tokens(t: Test, users: Users): Promise<void> {
  const [one] = await users.followers();
  const address = users.cluster.address(one);
  const root = await users.logIn(one, 'root', 'known');
  await users.ask(one, 'auth/disable', {}, root);
  const kvctl = (...words: string[]) => runProgram(kvctlBin, ['-e', address, ...words]);
  const { stdout } = await kvctl('token', 'list');
  t.match(stdout, /^app {2}write "app\/" {2}roles app {2}password/m);
  t.match(stdout, /^root {2}admin {2}roles root {2}password/m);
  const range = ['--range', 'read', 'b', 'd', '--write-only', 'in/', '--role', 'app'];
  t.equal((await kvctl('token', 'create', 'ben', '--read', 'other')).code, 0);
  t.equal((await kvctl('token', 'update', 'ben', ...range)).code, 0);
  t.match(
    (await kvctl('token', 'list')).stdout,
    /^ben {2}write "app\/", write-only "in\/" to "in0", read "b" to "d" {2}roles app$/m,
  );
  t.match((await kvctl('token', 'create', 'cid', '--role', 'nobody')).stderr, /there is no role nobody/);
  t.match(
    (await kvctl('token', 'create', 'cid', '--range', 'red', 'b', 'd')).stderr,
    /read, write, write-only or erase/,
  );

  t.equal((await kvctl('token', 'update', 'app', '--max-keys', '1')).code, 0);
  await users.ask(one, 'auth/enable', {});
  const app = await users.logIn(one, 'app', 'two');
  t.equal((await users.put(one, 'app/first', app)).code, undefined);
  t.match(await users.put(one, 'app/second', app), {
    code: 8,
    message: /^quota exceeded: .* --max-keys is 1/,
  });
}
