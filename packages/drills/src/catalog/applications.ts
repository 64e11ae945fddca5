/**
 * Drills for client applications: watchers that are disconnected, miss changes and resume at another replica, and a
 * lock holder that is paused for longer than its lease TTL, as on a machine that is swapping.
 */
import type { HistoryRevision } from '@kvd/client';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { type DrillRow, rounds } from '../drill.js';
import type { Stage } from '../drill-context.js';
import type { Refusal } from '../subprocess/lock-holder.js';

/** Operations that must succeed while the watchers are disconnected. Most of them are writes. */
const MISSED = 40;
const MISSED_MS_MAX = 20_000;

const HOLDER = fileURLToPath(new URL('../subprocess/lock-holder.js', import.meta.url));
const LOCK = 'drill';
/** The key that holders write. */
const GUARDED = 'guarded';
const LOCK_MS = 1_500;
/** Writes that must succeed to show that a process has the lock. */
const WRITES = 3;

export const PROGRAMS: readonly DrillRow[] = [
  {
    name: 'watcher-moves',
    about:
      'disconnect all watchers and kill a replica while writes continue: each watcher resumes at another replica, and must see every missed event once and in order',
    inflict: rounds(async (stage) => {
      const { streams, counts } = stage.load;
      const victim = stage.pickOne();
      stage.inject('all watchers disconnected');
      for (const watcher of streams) watcher.cut();
      await stage.kill(victim);
      await stage.leader();
      const goal = counts.ok + MISSED;
      await stage.cluster.expect(
        MISSED_MS_MAX,
        () => counts.ok >= goal,
        () => `the clients did not complete ${MISSED} operations within ${MISSED_MS_MAX} ms`,
      );
      stage.inject('watchers resume, each at another replica');
      for (const watcher of streams) watcher.goOn();
      await stage.startAgain(victim);
      await stage.pause(100, 500);
    }),
    async examine(stage) {
      const { streams } = stage.load;
      const moved = await stage.cluster.waitFor(MISSED_MS_MAX, () => streams.every(({ moves }) => moves > 0));
      stage.check('every watcher moved', moved, `${streams.map(({ moves }) => moves).join(', ')} times`);
    },
  },
  {
    name: 'lock-holder-paused',
    about:
      'SIGSTOP to the holder of a lock until the next process has it, then SIGCONT: its late writes are refused, and two processes never write under the lock at the same time',
    replicas: 3,
    async inflict(stage) {
      let owner = new Holder('A', stage);
      let next = new Holder('B', stage);
      owner.acquire();
      try {
        await stage.repeat(async () => {
          await owner.writes();
          next.acquire();
          await stage.pause(100, 400);
          stage.inject(`holder ${owner.name}, which has the lock, paused`);
          owner.child.kill('SIGSTOP');
          await next.writes();
          stage.inject(`holder ${owner.name} resumed; holder ${next.name} has the lock`);
          owner.child.kill('SIGCONT');
          const { code, accepted } = await owner.refusal();
          const detail = `${code}; the cluster ${accepted ? 'ACCEPTED' : 'refused'} the write that holder ${owner.name} sent after losing the lock`;
          stage.check('the paused holder is refused', code === 'KVD_LOCK_LOST' && !accepted, detail);
          await next.writes();
          stage.check('the next holder is not', true, `holder ${next.name} keeps writing`);
          [owner, next] = [next, owner];
        });
      } finally {
        await Promise.all([owner.kill(), next.kill()]);
      }
    },
    async examine(stage) {
      const { writes, tokens, wrong } = await guardedWrites(
        stage.load.history(),
        `kvd/lock/${LOCK}/`,
        GUARDED,
      );
      const detail =
        wrong ?? `${writes} writes with ${tokens} tokens, each by the holder of the lock at that time`;
      stage.check('only the holder of the lock writes', wrong === null && tokens > 1, detail);
    },
  },
];

/** Starts and controls a process that takes the lock (lock-holder.ts). */
class Holder {
  readonly child: ChildProcess;
  /** Writes since the last call of writes() or acquire(). */
  private written = 0;
  private refused: Refusal | null = null;
  private readonly ended: Promise<unknown>;

  constructor(
    readonly name: string,
    private readonly stage: Stage,
  ) {
    this.child = fork(HOLDER, [stage.cluster.endpoints.join(','), LOCK, GUARDED, String(LOCK_MS)], {
      stdio: 'inherit',
    });
    this.ended = once(this.child, 'exit');
    process.prependOnceListener('exit', this.kill);
    this.child.on('message', (message: 'wrote' | Refusal) => {
      if (message === 'wrote') this.written += 1;
      else this.refused = message;
    });
  }

  /** Queues for the lock, and writes once it has it. */
  acquire(): void {
    this.written = 0;
    this.refused = null;
    this.child.send('acquire');
  }

  /**
   * Waits until the process holds the lock and has made more writes. Requeues it if it has lost the lock, which can
   * happen on a very busy machine.
   */
  async writes(): Promise<void> {
    this.written = 0;
    for (;;) {
      await this.until('writes', () => this.written >= WRITES || this.refused !== null);
      if (this.refused === null) return;
      this.acquire();
    }
  }

  /** Waits until the process is notified that it has lost the lock. */
  async refusal(): Promise<Refusal> {
    await this.until('is refused', () => this.refused !== null);
    return this.refused as Refusal;
  }

  /** Kills the process. Its lock is released when its lease expires. */
  readonly kill = (): unknown => {
    process.removeListener('exit', this.kill);
    this.child.kill('SIGKILL');
    return this.ended;
  };

  private until(what: string, predicate: () => boolean): Promise<void> {
    return this.stage.until(`holder ${this.name} ${what}`, () => {
      if (!this.child.connected) throw new Error(`holder ${this.name} exited unexpectedly`);
      return predicate();
    });
  }
}

/**
 * Checks in the history that only the holder of a lock wrote under it. `queue` is the prefix of the contenders' keys.
 * The contender with the oldest key holds the lock, and the revision that created that key is its fencing token. `key`
 * is the key that holders write; its values begin with the writer's token.
 *
 * @returns the number of writes, the number of distinct holders that wrote, and the first write by a non-holder
 */
export async function guardedWrites(
  history: AsyncIterable<HistoryRevision>,
  queue: string,
  key: string,
): Promise<{ readonly writes: number; readonly tokens: number; readonly wrong: string | null }> {
  const contenders = new Map<string, number>();
  const tokens: number[] = [];
  let wrong: string | null = null;
  for await (const { revision, events } of history) {
    const holder = Math.min(...contenders.values());
    for (const event of events) {
      const name = event.keyText();
      if (name.startsWith(queue)) {
        if (event.type === 'put') contenders.set(name, event.createRevision);
        else contenders.delete(name);
      } else if (name === key) {
        const token = Number.parseInt(event.text(), 10);
        tokens.push(token);
        if (token !== holder)
          wrong ??= `the write of revision ${revision} carries token ${token}, the holder's was ${holder}`;
      }
    }
  }
  return { writes: tokens.length, tokens: new Set(tokens).size, wrong };
}
