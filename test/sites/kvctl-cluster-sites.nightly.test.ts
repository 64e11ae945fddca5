/** A local cluster with sites and delayed links: `kvctl cluster up --sites --rtt`. */
import { setTimeout as sleep } from 'node:timers/promises';
import { freePorts } from '@kvd/processes';
import type { ReplicaStatus } from '@kvd/store-service';
import t from 'tap';
import { jsonLines, kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';

/** A busy machine can only lengthen a round trip, so the test checks that none is shorter than this. */
const ROUND_TRIP_MS = 60;

t.test(
  'the sites and delays outlast restarts and healed faults, and apply to an added replica',
  async (t) => {
    const dir = localClusterDirectory(t);
    const [port = 0] = await freePorts(3);
    const cluster = async (...args: string[]) => {
      const result = await runProgram(kvctlBin, ['-o', 'json', 'cluster', '--dir', dir, ...args]);
      t.equal(result.code, 0, `cluster ${args[0]}`, { stderr: result.stderr });
      return jsonLines(result);
    };
    /** Waits until a replica has measured its round trip to replica 1, and checks the result. */
    const checkDistanceFrom = async (id: number): Promise<void> => {
      for (; ; await sleep(50)) {
        const response = await fetch(`http://127.0.0.1:${port + id - 1}/v1/status`);
        const { site, members } = (await response.json()) as Pick<ReplicaStatus, 'site' | 'members'>;
        const first = members.find((member) => member.id === 1);
        if (typeof first?.roundTripMs !== 'number' || first.site === '') continue;
        t.same([first.site, site], ['eu-west', 'us-east']);
        t.ok(first.roundTripMs >= ROUND_TRIP_MS, `${first.roundTripMs} ms from replica ${id}`);
        return;
      }
    };

    const topology = ['--sites', 'eu-west=1,us-east=1', '--rtt', `us-east-eu-west=${ROUND_TRIP_MS}`];
    t.match(await cluster('up', '--port', String(port), ...topology), [
      { site: 'eu-west' },
      { site: 'us-east' },
    ]);
    await checkDistanceFrom(2);

    // A restarted replica measures anew, and its round trip includes the delays at both ends.
    await cluster('down');
    await cluster('up');
    await cluster('cut-off', '1');
    await cluster('reconnect', '1');
    await cluster('restart', '2');
    await checkDistanceFrom(2);

    t.match(await cluster('add', '--site', 'us-east'), [{ id: 3, site: 'us-east' }]);
    await checkDistanceFrom(3);
  },
);
