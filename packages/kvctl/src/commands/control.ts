/**
 * `kvctl cluster control`: breaks and mends a local cluster as lines of JSON on stdin ask for. A replica runs it
 * for its console (packages/kvd/src/local/local-cluster.ts), which sends what `POST /v1/local` takes:
 *
 *     {"id":1}                              {"id":1,"directory":"…","replicas":[…],…}
 *     {"id":2,"do":"kill","replica":3}      {"id":2}
 *     {"id":3,"do":"kill","replica":9}      {"id":3,"refused":"there is no replica 9; …"}
 *
 * When stdin ends it finishes what it has begun, although the replica that asked may be gone by then.
 */
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { cutLinks, mendLinks, shownCuts, type Sides } from '../cluster/cuts.js';
import { setFaults } from '../cluster/faults.js';
import type { LocalCluster } from '../cluster/local-cluster.js';
import type { Context } from '../context.js';
import { DRILLS } from '@kvd/trials/drill';
import { describeError, EXIT, type ExitCode, exitCodeOf, usage } from '../errors.js';
import { parseObject } from '../http.js';
import { openExisting } from './cluster.js';

/** How long a replica that listens may take to get ready before that is taken for done. */
const STARTED_MS = 3_000;

type Fields = Readonly<Record<string, unknown>>;

export async function clusterControl({ out }: Context, dir: string): Promise<ExitCode> {
  const control = new Control(dir);
  const lines = createInterface(process.stdin);
  let isHeard = true;
  const works = new Set<Promise<void>>();
  lines.on('line', (line) => {
    const work = control.answer(parseObject(line)).then(async (answer) => {
      if (isHeard) await out.write(`${JSON.stringify(answer)}\n`);
      works.delete(work);
    });
    works.add(work);
  });
  await new Promise((resolve) => void lines.once('close', resolve));
  isHeard = false;
  await Promise.all(works);
  return EXIT.done;
}

class Control {
  /** The last piece of work on each replica. The next one on the same replica waits for it. */
  readonly #last = new Map<number, Promise<void>>();

  constructor(readonly dir: string) {}

  async answer({ id, ...asked }: Fields): Promise<Fields> {
    try {
      // The layout may have changed since the last time.
      const cluster = openExisting(this.dir);
      if (asked.do === undefined) return { id, directory: resolve(this.dir), ...shown(cluster) };
      if (asked.do === 'cut' || asked.do === 'mend') {
        await changeLinks(cluster, asked);
        return { id };
      }
      const replica = cluster.check(Number(asked.replica));
      const work = (this.#last.get(replica) ?? Promise.resolve()).then(() => act(cluster, replica, asked));
      this.#last.set(
        replica,
        work.catch(() => undefined),
      );
      await work;
      return { id };
    } catch (error) {
      const { message } = describeError(error);
      return { id, [exitCodeOf(error) === EXIT.unavailable ? 'failed' : 'refused']: message };
    }
  }
}

function shown(cluster: LocalCluster): Fields {
  const drills = DRILLS.map(({ name, about, whyNot }) => ({
    name,
    title: about,
    skipped: whyNot?.() ?? null,
  }));
  const replicas = cluster.processes().map(({ id, address, state }) => ({ id, address, state }));
  return { replicas, drills, cuts: shownCuts(cluster) };
}

async function changeLinks(cluster: LocalCluster, asked: Fields): Promise<void> {
  const authorization = headerOf(asked);
  if (asked.do === 'mend') await mendLinks(cluster, authorization);
  else await cutLinks(cluster, asked.sides as Sides, Number(asked.seconds), authorization);
}

function headerOf({ authorization }: Fields): string {
  return typeof authorization === 'string' ? authorization : '';
}

async function act(cluster: LocalCluster, id: number, asked: Fields): Promise<void> {
  const authorization = headerOf(asked);
  const fault = (change: Parameters<typeof setFaults>[2]): Promise<void> =>
    setFaults(cluster, id, change, authorization);
  switch (asked.do) {
    case 'kill':
      return cluster.kill(id);
    case 'restart':
      return restart(cluster, id);
    case 'pause':
      return cluster.signal(id, 'SIGSTOP');
    case 'resume':
      return cluster.signal(id, 'SIGCONT');
    case 'wipe':
      if (cluster.processOf(id).state !== 'stopped') await cluster.kill(id);
      return cluster.wipe(id);
    case 'cut-off':
      return fault({ cutOff: true });
    case 'reconnect':
      return fault({ cutOff: false });
    case 'kill-role':
      return fault({ kill: String(asked.role) });
    case 'restore-role':
      return fault({ restore: String(asked.role) });
    case 'slow-disk':
      return fault({ slowDiskMs: Number(asked.ms) });
    default:
      throw usage(`'${String(asked.do)}' is nothing that can be done`);
  }
}

/** Resolves once the replica is ready, or runs without getting ready soon: the others may be down. */
async function restart(cluster: LocalCluster, id: number): Promise<void> {
  await cluster.stop(id);
  await cluster.start([id]);
  await cluster.waitReady(id, { timeoutMs: STARTED_MS, isWithStart: false }).catch((error: unknown) => {
    if (cluster.processOf(id).state === 'stopped') throw error;
  });
}
