/**
 * POST /v1/local partitions single links or groups of replicas in a local cluster, and the partitions heal
 * automatically.
 */
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

type Json = Record<string, unknown>;

t.test('links are partitioned for a limited time, and heal automatically', async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(3);
  const words = ['cluster', '--dir', dir, 'up', '--replicas', '3', '--port', String(port)];
  const up = await runProgram(kvctlBin, words);
  t.equal(up.code, 0, up.stderr);
  const ask = async (id: number, where: string, body?: object): Promise<Json> => {
    // The neighboring ports belong to other processes.
    if (![1, 2, 3].includes(id)) throw new Error(`there is no replica ${id} to ask`);
    const options = body === undefined ? {} : { method: 'POST', body: JSON.stringify(body) };
    const response = await fetch(`http://127.0.0.1:${port + id - 1}${where}`, options);
    return { httpStatus: response.status, ...((await response.json()) as Json) };
  };
  /** The replicas that this one is connected to. */
  const reached = async (id: number): Promise<unknown[]> => {
    const members = (await ask(id, '/v1/status')).members as Json[];
    return members.flatMap((member) => (member.connected && member.id !== id ? member.id : []));
  };
  const areLinked = async (...links: number[][]): Promise<boolean> =>
    JSON.stringify(await Promise.all([1, 2, 3].map(reached))) === JSON.stringify(links);
  const whole = [
    [2, 3],
    [1, 3],
    [1, 2],
  ];
  await until(() => areLinked(...whole), 'all are connected');

  t.match(await ask(3, '/v1/local', { do: 'cut', sides: [[1], [2]], seconds: 300 }), { status: 'ok' });
  await until(() => areLinked([3], [3], [1, 2]), 'one link is cut');
  const [cut] = (await ask(1, '/v1/local')).cuts as Json[];
  t.match(cut, { between: [1, 2] });
  t.ok(Number(cut?.endsInMs) > 200_000);
  t.match(await ask(1, '/v1/local', { do: 'mend' }), { status: 'ok' });
  await until(() => areLinked(...whole), 'it is mended before its time');

  let leader = 0;
  const knowsLeader = async (): Promise<boolean> => {
    leader = Number((await ask(1, '/v1/status')).leader);
    return leader !== 0;
  };
  await until(knowsLeader, 'replica 1 knows a leader again');
  const others = [1, 2, 3].filter((id) => id !== leader);
  const sides = [[leader], others];
  t.match(await ask(leader, '/v1/local', { do: 'cut', sides, seconds: 300 }), { status: 'ok' });
  const leads = async (): Promise<number> => Number((await ask(others[0] ?? 0, '/v1/status')).leader);
  await until(async () => others.includes(await leads()), 'the others have a new leader');

  t.match(await ask(leader, '/v1/local', { do: 'cut', sides, seconds: 2 }), { status: 'ok' });
  await until(() => areLinked(...whole), 'the cut has ended, and nobody asked for it');
  t.same((await ask(1, '/v1/local')).cuts, []);

  const refused: readonly [object, RegExp][] = [
    [{ do: 'cut', sides: [[1], [1, 2]] }, /only be on one side/],
    [{ do: 'cut', sides: [[1], [9]] }, /there is no replica 9/],
    [{ do: 'cut', sides: [[1]] }, /sides/],
    [{ do: 'cut', sides: [[1], []] }, /sides/],
    [{ do: 'cut', sides: [[1], [2]], seconds: 0 }, /seconds/],
  ];
  for (const [action, message] of refused)
    t.match(await ask(1, '/v1/local', action), { httpStatus: 400, message }, JSON.stringify(action));
  t.same((await ask(1, '/v1/local')).cuts, [], 'nothing was cut');
});
