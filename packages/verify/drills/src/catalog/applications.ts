/**
 * Drills (fault-injection tests on real processes under load) in which the fault hits client applications. In one,
 * watchers are disconnected, miss changes and resume at another replica. In the other, a lock holder is paused for
 * longer than its lease TTL, as on a machine that is swapping.
 *
 * `context.check(name, ok, detail)` records a result for the report, and `context.sleep(a, b)` waits a random time from
 * a to b ms. `repeatedly()` and `context.repeat()` repeat a round until the drill's time is over.
 */
import type { HistoryRevision } from '@kvd/client';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { type DrillDefinition, repeatedly } from '../drill.js';
import type { DrillContext } from '../drill-context.js';
import type { WriteRejection } from '../subprocess/lock-holder.js';

/** Operations that must succeed while the watchers are disconnected. Most of them are writes. */
const MISSED_OPERATIONS = 40;
/** Time limit for those operations, and for the watchers to reconnect. */
const MISSED_MS_MAX = 20_000;

const HOLDER_SCRIPT = fileURLToPath(new URL('../subprocess/lock-holder.js', import.meta.url));
/** The name of the lock. */
const LOCK_NAME = 'drill';
/** The key that holders write. */
const GUARDED_KEY = 'guarded';
const LOCK_TTL_MS = 1_500;
/** Writes that must succeed to show that a process has the lock. */
const PROOF_WRITES = 3;

export const APPLICATION_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'watcher-moves',
    about:
      'disconnect all watchers and kill a replica while writes continue: each watcher resumes at another replica, and must see every missed event once and in order',
    injectFaults: repeatedly(async (context) => {
      // `streams` are the HTTP watchers of the background load. `counts.ok` is its number of successful operations.
      const { streams, counts } = context.load;
      const victim = context.pickOne();
      context.recordInjection('all watchers disconnected');
      for (const watcher of streams) watcher.disconnect();
      await context.kill(victim);
      await context.waitForLeader();
      const okTarget = counts.ok + MISSED_OPERATIONS;
      await context.cluster.expect(
        MISSED_MS_MAX,
        () => counts.ok >= okTarget,
        () => `the clients did not complete ${MISSED_OPERATIONS} operations within ${MISSED_MS_MAX} ms`,
      );
      context.recordInjection('watchers resume, each at another replica');
      for (const watcher of streams) watcher.resume();
      await context.restartAndWait(victim);
      await context.sleep(100, 500);
    }),
    async verify(context) {
      const { streams } = context.load;
      // `moves` is the number of times that a watcher has reconnected.
      const haveAllReconnected = await context.cluster.waitFor(MISSED_MS_MAX, () =>
        streams.every(({ moves }) => moves > 0),
      );
      context.check(
        'every watcher moved',
        haveAllReconnected,
        `${streams.map(({ moves }) => moves).join(', ')} times`,
      );
    },
  },
  {
    name: 'lock-holder-paused',
    about:
      'SIGSTOP to the holder of a lock until the next process has it, then SIGCONT: its late writes are refused, and two processes never write under the lock at the same time',
    replicas: 3,
    async injectFaults(context) {
      let holder = new LockHolderProcess('A', context);
      let contender = new LockHolderProcess('B', context);
      holder.acquire();
      try {
        await context.repeat(async () => {
          await holder.waitForWrites();
          contender.acquire();
          await context.sleep(100, 400);
          context.recordInjection(`holder ${holder.name}, which has the lock, paused`);
          holder.child.kill('SIGSTOP');
          await contender.waitForWrites();
          context.recordInjection(`holder ${holder.name} resumed; holder ${contender.name} has the lock`);
          holder.child.kill('SIGCONT');
          // The resumed process still tries to write. `accepted` says whether the cluster applied that write.
          const { code, accepted } = await holder.waitForRejection();
          const detail = `${code}; the cluster ${accepted ? 'ACCEPTED' : 'refused'} the write that holder ${holder.name} sent after losing the lock`;
          context.check('the paused holder is refused', code === 'KVD_LOCK_LOST' && !accepted, detail);
          await contender.waitForWrites();
          // Completes the previous check's name: the next holder is not refused. Otherwise the wait would have thrown.
          context.check('the next holder is not', true, `holder ${contender.name} keeps writing`);
          [holder, contender] = [contender, holder];
        });
      } finally {
        await Promise.all([holder.kill(), contender.kill()]);
      }
    },
    async verify(context) {
      const {
        writes,
        tokens,
        wrong: violation,
      } = await checkFencedWrites(context.load.history(), `kvd/lock/${LOCK_NAME}/`, GUARDED_KEY);
      const detail =
        violation ?? `${writes} writes with ${tokens} tokens, each by the holder of the lock at that time`;
      context.check('only the holder of the lock writes', violation === null && tokens > 1, detail);
    },
  },
];

/** Starts and controls a process that takes the lock (lock-holder.ts). */
class LockHolderProcess {
  readonly child: ChildProcess;
  /** Writes since the last call of waitForWrites() or acquire(). */
  private written = 0;
  private rejection: WriteRejection | null = null;
  private readonly exited: Promise<unknown>;

  constructor(
    readonly name: string,
    private readonly context: DrillContext,
  ) {
    this.child = fork(
      HOLDER_SCRIPT,
      [context.cluster.endpoints.join(','), LOCK_NAME, GUARDED_KEY, String(LOCK_TTL_MS)],
      {
        stdio: 'inherit',
      },
    );
    this.exited = once(this.child, 'exit');
    process.prependOnceListener('exit', this.kill);
    this.child.on('message', (message: 'wrote' | WriteRejection) => {
      if (message === 'wrote') this.written += 1;
      else this.rejection = message;
    });
  }

  /** Queues for the lock, and writes once it has it. */
  acquire(): void {
    this.written = 0;
    this.rejection = null;
    this.child.send('acquire');
  }

  /**
   * Waits until the process holds the lock and has made more writes. Requeues it if it has lost the lock, which can
   * happen on a very busy machine.
   */
  async waitForWrites(): Promise<void> {
    this.written = 0;
    for (;;) {
      await this.until('writes', () => this.written >= PROOF_WRITES || this.rejection !== null);
      if (this.rejection === null) return;
      this.acquire();
    }
  }

  /** Waits until the process is notified that it has lost the lock. */
  async waitForRejection(): Promise<WriteRejection> {
    await this.until('is refused', () => this.rejection !== null);
    return this.rejection as WriteRejection;
  }

  /** Kills the process. Its lock is released when its lease expires. */
  readonly kill = (): unknown => {
    process.removeListener('exit', this.kill);
    this.child.kill('SIGKILL');
    return this.exited;
  };

  private until(what: string, predicate: () => boolean): Promise<void> {
    return this.context.until(`holder ${this.name} ${what}`, () => {
      if (!this.child.connected) throw new Error(`holder ${this.name} exited unexpectedly`);
      return predicate();
    });
  }
}

/**
 * Checks in the history that only the holder of a lock wrote under it. `contenderPrefix` is the prefix of the
 * contenders' keys. The contender with the oldest key holds the lock, and the revision that created that key is its
 * fencing token. Holders write `guardedKey`, with values that begin with the writer's token.
 *
 * @returns `writes`: the number of writes. `tokens`: the number of distinct fencing tokens among them. `wrong`: a
 * description of the first write by a non-holder, or null
 */
export async function checkFencedWrites(
  history: AsyncIterable<HistoryRevision>,
  contenderPrefix: string,
  guardedKey: string,
): Promise<{ readonly writes: number; readonly tokens: number; readonly wrong: string | null }> {
  // Maps the key of each contender to its fencing token.
  const contenders = new Map<string, number>();
  const tokens: number[] = [];
  let violation: string | null = null;
  for await (const { revision, events } of history) {
    const holderToken = Math.min(...contenders.values());
    for (const event of events) {
      const eventKey = event.keyText();
      if (eventKey.startsWith(contenderPrefix)) {
        if (event.type === 'put') contenders.set(eventKey, event.createRevision);
        else contenders.delete(eventKey);
      } else if (eventKey === guardedKey) {
        const token = Number.parseInt(event.text(), 10);
        tokens.push(token);
        if (token !== holderToken)
          violation ??= `the write of revision ${revision} carries token ${token}, the holder's was ${holderToken}`;
      }
    }
  }
  return { writes: tokens.length, tokens: new Set(tokens).size, wrong: violation };
}
