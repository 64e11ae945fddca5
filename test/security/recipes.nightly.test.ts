/** The container recipes and the way from an open cluster to a closed cluster, with processes in place of containers. */
import { inOwnNetwork } from './support/own-network.js';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { connect, type ConnectOptions } from '@kvd/client';
import { type Test, test } from 'tap';
import { kvdBin, root } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { PREVIOUS_RELEASE, releasedProgram } from '../support/released.js';

type Environment = Readonly<Record<string, string>>;
interface Service {
  readonly environment: Environment;
  readonly command?: readonly string[];
}

const yaml = createRequire(path.join(root, 'packages/tools/kvctl/package.json'))('yaml') as {
  parse(text: string, options: { merge: true }): { services: Record<string, Service> };
};
const read = (file: string): string => readFileSync(path.join(root, file), 'utf8');
const BASE = { ...process.env, PATH: `${path.join(root, 'bin')}:${process.env.PATH}` };

async function sh(script: string, env: Environment = {}): Promise<string> {
  return (
    await promisify(execFile)('sh', ['-ec', script], { cwd: root, env: { ...BASE, ...env } })
  ).stdout.trim();
}

/** Starts a replica, and returns a function that stops it. */
function start(t: Test, command: string, env: Environment): () => Promise<unknown> {
  const child = spawn('sh', ['-c', `exec ${command}`], { env: { ...BASE, ...env }, stdio: 'ignore' });
  const ended = once(child, 'exit');
  const stop = (): Promise<unknown> => {
    child.kill();
    return ended;
  };
  t.teardown(stop);
  return stop;
}

function untilReady(id: number, ca: string | null): Promise<void> {
  const url = `${ca === null ? 'http' : `--cacert ${ca} https`}://10.0.0.${id}:15000/readyz`;
  return until(
    () =>
      sh(`curl --noproxy '*' --silent --fail ${url}`).then(
        () => true,
        () => false,
      ),
    url,
  );
}

async function assertClosed(t: Test, ca: string): Promise<void> {
  await t.rejects(connect({ endpoints: '10.0.0.1:15000', tls: { ca } }), { code: 'KVD_UNAUTHENTICATED' });
  await t.rejects(connect({ endpoints: '10.0.0.1:15000' }), { message: /only TLS/ });
}

for (const override of [null, 'docs/deploy/docker-tls.yaml'])
  test(
    `the services of ${override ?? 'docker-compose.yml'} run with their settings`,
    inOwnNetwork(),
    async (t) => {
      const directory = t.testdir({});
      const ca = override === null ? null : `${directory}/ca.pem`;
      if (ca !== null)
        await sh(
          `kvctl cert create --dir ${directory} --hosts kvd1 --also 10.0.0.1,10.0.0.2,10.0.0.3,10.0.0.4,10.0.0.5`,
        );
      const [base = {}, more = {}] = ['docker-compose.yml', override ?? []].flat().map((file) => {
        const text = read(file)
          .replaceAll(/kvd(\d):15000/g, '10.0.0.$1:15000')
          .replaceAll(/\$\{\w+:-(\w*)\}/g, '"$1"')
          .replaceAll(' /tls/', ` ${directory}/`);
        return yaml.parse(text, { merge: true }).services;
      });
      const environmentOf = (name: string): Environment => ({
        ...base[name]?.environment,
        ...more[name]?.environment,
      });
      const ids = [1, 2, 3, 4, 5];
      for (const id of ids) start(t, 'kvd', { ...environmentOf(`kvd${id}`), KVD_DATA: `${directory}/${id}` });
      for (const id of ids) await untilReady(id, ca);
      await t.resolves(sh(base['client']?.command?.at(-1) ?? 'false', environmentOf('client')));
      if (ca === null) return;
      await assertClosed(t, ca);
      const token = await sh('kvctl auth enable', environmentOf('client'));
      t.match(await sh('kvctl status', { ...environmentOf('client'), KVCTL_TOKEN: token }), /leader/);
    },
  );

test('the Kubernetes recipe is closed before and after its last step', inOwnNetwork(), async (t) => {
  const directory = t.testdir({});
  const localize = (command = 'false'): string =>
    command
      .replaceAll(/kvd-(\d)\.kvd-peers/g, (_, n: string) => `10.0.0.${Number(n) + 1}`)
      .replace('-e kvd:', '-e 10.0.0.1:')
      .replace('--listen 0.0.0.0:15000', '')
      .replace('--dir ca', `--dir ${directory}`)
      .replaceAll('/tls/', `${directory}/`)
      .replace('/data/replica', `${directory}/$HOSTNAME`)
      .replaceAll(/\\?\n#? +/g, ' ');
  const manifest = read('docs/deploy/kubernetes.yaml');
  await sh(localize(/kvctl cert create.*/.exec(manifest)?.[0]));
  const command = localize(/exec (kvd --id[^]*?kvd\.key)/.exec(manifest)?.[1]);
  for (const n of [0, 1, 2]) start(t, command, { HOSTNAME: `kvd-${n}` });
  const ca = `${directory}/ca.pem`;
  for (const id of [1, 2, 3]) await untilReady(id, ca);
  await assertClosed(t, ca);
  const token = await sh(
    localize(/kvd-0 -- (kvctl[^]*?auth enable)/.exec(read('docs/guide/DEPLOY.md'))?.[1]),
  );
  t.match(await sh(`kvctl -e 10.0.0.2:15000 --tls-ca ${ca} auth status`, { KVCTL_TOKEN: token }), /admin/);
  await assertClosed(t, ca);
});

test(
  'an open cluster of the previous release is upgraded and then closed without downtime',
  inOwnNetwork(),
  async (t) => {
    const directory = t.testdir({});
    const ids = [1, 2, 3];
    const endpoints = ids.map((id) => `10.0.0.${id}:15000`).join(',');
    const peers = ids.map((id) => `${id}=10.0.0.${id}:15000`).join(',');
    const launch = (kvd: string, id: number, env: Environment, flags = ''): (() => Promise<unknown>) =>
      start(
        t,
        `${kvd} --id ${id} --peers ${peers} --data ${directory}/${id} ${flags.replaceAll('HOST', `10.0.0.${id}`)}`,
        env,
      );
    const insecure = { KVD_INSECURE: 'true' };
    const stops = ids.map((id) => launch(releasedProgram(PREVIOUS_RELEASE).kvd, id, insecure));
    const ca = `${directory}/ca.pem`;
    const restartAll = async (env: Environment, flags = ''): Promise<void> => {
      for (const id of ids) {
        await stops[id - 1]?.();
        stops[id - 1] = launch(kvdBin, id, env, flags);
        await untilReady(id, flags === '' ? null : ca);
      }
    };
    let acknowledged = 0;
    /** Runs `steps` while a client writes. It rejects if a single write fails. */
    const whileWriting = async (
      options: Partial<ConnectOptions>,
      steps: () => Promise<void>,
    ): Promise<void> => {
      const kv = await connect({ endpoints, timeoutMs: 30_000, ...options });
      let isDone = false;
      const write = async (): Promise<void> => {
        while (!isDone) {
          acknowledged += 1;
          const { value } = await kv.add('count', 1);
          if (Number(value) !== acknowledged) throw new Error(`write ${acknowledged} gave ${value}`);
          await sleep(20);
        }
      };
      try {
        await Promise.all([write(), steps().finally(() => (isDone = true))]);
      } finally {
        await kv.close();
      }
    };

    for (const id of ids) await untilReady(id, null);
    await sh(`kvctl cert create --dir ${directory} --hosts 10.0.0.1,10.0.0.2,10.0.0.3`);
    const tls = `--tls-ca ${ca} --tls-cert ${directory}/HOST.pem --tls-key ${directory}/HOST.key`;
    await whileWriting({}, async () => {
      await restartAll(insecure);
      await restartAll(insecure, `${tls} --tls accept`);
    });
    const kvctl = `kvctl -e ${endpoints} --tls-ca ${ca} --timeout 20000`;
    const token = await sh(`${kvctl} token create app --write count`);
    await whileWriting({ tls: { ca }, token }, async () => {
      await restartAll(insecure, tls);
      await sh(`${kvctl} auth enable`);
      await restartAll({}, tls);
    });
    t.equal(await sh(`${kvctl} get count`, { KVCTL_TOKEN: token }), String(acknowledged));
    await assertClosed(t, ca);
  },
);
