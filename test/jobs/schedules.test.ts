/** Declaring schedules through the client, HTTP and kvctl, at a follower, with a token that may only write queues. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect } from '@kvd/client';
import t from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';

t.setTimeout(200_000);

const cluster = await startCluster({ replicas: 3 });
t.teardown(() => cluster.close());
const follower = cluster.address(((await cluster.leader()) % 3) + 1);
const secretOf = async (...words: string[]): Promise<string> =>
  String(jsonLines(await runProgram(kvctlBin, [...words, '-o', 'json', '-e', follower]))[0]?.['token']);
const token = await secretOf('token', 'create', 'jobs', '--write', 'kvd/queue/');
await secretOf('auth', 'enable');
const tokenFile = path.join(cluster.dir, 'token');
writeFileSync(tokenFile, token);
const kv = await connect({ endpoints: follower, token, timeoutMs: 60_000 });
t.teardown(() => kv.close());
const until = (what: string, holds: () => Promise<unknown>): Promise<true> =>
  cluster.waitFor(what, async () => ((await holds()) ? true : undefined));
await until('the cluster version', () =>
  kv
    .queue('q')
    .resume()
    .then(
      () => true,
      () => false,
    ),
);

/** Declares the schedule `s`. Resolves to the error message, or to '' if it was accepted. */
type Declare = (queue: string, cron: string, timeZone: string) => Promise<string>;

const APIS: Readonly<Record<string, Declare>> = {
  client: (queue, cron, timeZone) =>
    kv
      .queue(queue)
      .schedule('s', { cron, timeZone }, 1)
      .then(
        () => '',
        (error: Error) => error.message,
      ),
  async http(queue, cron, timeZone) {
    const query = new URLSearchParams({ cron, time_zone: timeZone });
    const url = `http://${follower}/v1/schedules/${queue}/s?${query}`;
    const headers = { authorization: `Bearer ${token}` };
    const response = await fetch(url, { method: 'PUT', body: '1', headers });
    const body = await response.text();
    return response.ok ? '' : body;
  },
  async kvctl(queue, cron, timeZone) {
    const args = [
      'queue',
      'schedule',
      queue,
      's',
      cron,
      '1',
      '--time-zone',
      timeZone,
      '--endpoints',
      follower,
    ];
    const { code, stderr } = await runProgram(kvctlBin, [...args, '--token-file', tokenFile]);
    return code === 0 ? '' : stderr;
  },
};

for (const [name, declare] of Object.entries(APIS))
  t.test(name, async (t) => {
    const queue = kv.queue(name);
    const nextMs = async (): Promise<number> => (await queue.schedules())[0]?.nextMs ?? 0;

    t.match(await declare(name, '0 7 * * *', 'BST'), /ambiguous.*Europe\/London/s);
    t.match(await declare(name, '0 0 30 2 *', 'UTC'), /never matches a date/);
    t.same(await queue.schedules(), [], 'nothing is stored');

    t.equal(await declare(name, '5/15 * * * *', 'UTC'), '');
    await until('the next run', nextMs);
    t.equal(new Date(await nextMs()).getUTCMinutes() % 15, 5);

    // This is the state that a 0.4.0 leader leaves behind if it does not support the time zone.
    const line = { cron: '0 7 1 1 *', timeZone: 'BST' };
    await kv.put(`kvd/queue/${name}/said/s`, JSON.stringify(line));
    await kv.put(`kvd/queue/${name}/schedule/s`, JSON.stringify({ ...line, nextMs: null }));
    t.equal(await declare(name, line.cron, line.timeZone), '', 'a stored abbreviation may be declared again');
    await until('the ended schedule starts again', nextMs);
    t.equal(new Date(await nextMs()).getUTCHours(), 1);
  });
