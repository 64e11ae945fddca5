/**
 * Applies one log to two state machines that differ in everything that must not matter. The second has little stack
 * left, no cache, and is restarted or replaced by a snapshot in between.
 */
import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import type { Value } from '@kvd/paxos';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  LEASE_TTL_MS_MAX,
  NO_ORIGIN,
  op,
  INTERNAL_TOKEN,
  tokenIdOf,
} from '@kvd/store-protocol';
import { encodeBatch, type SnapshotReader } from '@kvd/log-core';
import { KvState } from '../../src/kv-state.js';
import { DEFAULT_STATE_OPTIONS } from '../../src/kv-state-options.js';
import { freshState } from '../../src/persistence/state-loader.js';
import { freshMemoryStore, SMALL_CACHE } from '../fresh-store.js';
import { call, flush, INCARNATION, install, readSnapshot } from '../helpers.js';
import { LEASE, WORKER_TOKEN } from './odd-commands.js';
import { START_MS } from './odd-values.js';
import { deliver, deliverEvents, readEverything } from './readers.js';

/** CPU time, so that a busy machine does not matter. The slowest generated slot takes a tenth of this. */
const SLOT_CPU_MS_MAX = 3_000;
/** About a seventh of Node's default stack. */
const FRAMES_LEFT = 1_500;

const origin = NO_ORIGIN;
const grants = [{ access: 'write', prefix: Buffer.from('kvd/') }] as const;
const txn = (...success: readonly ReturnType<(typeof op)['put' | 'enqueue' | 'append']>[]): Command => ({
  type: 'txn',
  origin,
  compares: [],
  success,
  failure: [],
});

/** A session, a lease, a token with few permissions, a journal, and a queue with a running and a waiting job. */
const PRELUDE: readonly Command[] = [
  { type: 'open-session' },
  {
    type: 'token-create',
    origin,
    name: 'worker',
    token: WORKER_TOKEN,
    rights: { admin: false, grants, endsMs: 0, rate: 0 },
  },
  { type: 'lease-grant', origin, ttlMs: LEASE_TTL_MS_MAX, id: BigInt(LEASE) },
  txn(op.put('kvd/queue/q/worker/w', '{"room":1}', { lease: LEASE }), op.append('q', 'first')),
  txn(op.enqueue('q', 1, { id: 'a' }), op.enqueue('q', 2, { id: 'b' })),
];
const ENABLE: Command = { type: 'auth-enable', origin, name: 'root', token: tokenIdOf('root') };

/** Calls `run` when only FRAMES_LEFT small frames fit on the stack. */
export function withLittleStack<T>(run: () => T): T {
  let outcome: (() => T) | undefined;
  const descend = (): number => {
    let framesBelow = 0;
    try {
      framesBelow = descend() + 1;
    } catch {
      // The end of the stack.
    }
    if (framesBelow !== FRAMES_LEFT) return framesBelow;
    try {
      const result = run();
      outcome = () => result;
    } catch (error) {
      outcome = () => {
        throw error;
      };
    }
    return framesBelow;
  };
  descend();
  ok(outcome, 'the stack is deep enough for this test');
  return outcome();
}

const newTwin = async (): Promise<KvState> =>
  new KvState(await freshMemoryStore(), freshState(), {
    ...DEFAULT_STATE_OPTIONS,
    cacheBytes: 0,
    outOfLineBytes: 16,
  });

export class Replicas {
  wallMs = START_MS;
  private clusterMs = 1_000;

  private constructor(
    readonly first: KvState,
    private twin: KvState,
  ) {}

  static async start(level: number, withAuth: boolean): Promise<Replicas> {
    const replicas = new Replicas(
      new KvState(await freshMemoryStore(), freshState(), SMALL_CACHE),
      await newTwin(),
    );
    replicas.first.watchRevisions(true);
    await replicas.setLevel(level);
    const asked = (command: Command): Uint8Array =>
      encodeCommand({
        type: 'asked',
        token: command.type === 'token-create' ? INTERNAL_TOKEN : WORKER_TOKEN,
        command: encodeCommand(command),
      });
    const results = await replicas.run([...PRELUDE, ...(withAuth ? [ENABLE] : [])].map(asked));
    deepStrictEqual(
      results.filter(({ type }) => type === 'error'),
      [],
    );
    return replicas;
  }

  async setLevel(level: number): Promise<void> {
    const members = [
      { replicaId: 1, incarnation: INCARNATION, role: 'voter', address: '127.0.0.1:1' },
    ] as const;
    const replaces = this.first.configurations.at(-1)?.slot ?? 0;
    const configuration = { clusterId: 'cd'.repeat(16), alpha: 1, replaces, members, acceptQuorum: 0, level };
    await this.apply({ type: 'configuration', configuration });
  }

  pass(ms: number): void {
    this.clusterMs += ms;
    this.wallMs += ms;
  }

  run(commands: readonly Uint8Array[]): Promise<readonly CommandResult[]> {
    const { clusterMs, wallMs } = this;
    const bytes = encodeBatch({ ballot: { counter: 1, replicaId: 1 }, clusterMs, wallMs, commands });
    return this.apply({ type: 'batch', bytes });
  }

  /**
   * Proposes the housekeeping commands that a leader would. `nextMs` is used as the next run time of every schedule
   * that is due.
   */
  async housekeep(nextMs: number): Promise<void> {
    const { first, clusterMs, wallMs } = this;
    const { queues, schedules } = first.dueQueueWork({ clusterMs, wallMs });
    const times = schedules.map(({ queue, id, atMs }) => ({ queue, id, atMs, nextMs }));
    const commands: readonly Command[] = [
      { type: 'tend-queues', queues, times },
      { type: 'expire-leases', leases: first.dueLeases(clusterMs, 256) },
    ];
    for (const { before } of first.expiredJournalEntries(clusterMs)) ok(Number.isSafeInteger(before));
    await this.run(
      commands.map((each) =>
        encodeCommand({ type: 'asked', token: INTERNAL_TOKEN, command: encodeCommand(each) }),
      ),
    );
  }

  /** The second replica discards its in-memory state and reloads from disk. */
  async restart(): Promise<void> {
    await flush(this.twin);
    await call<void>((done) => this.twin.reload(done));
    await call<void>((done) => this.twin.scrub(done));
  }

  /** The second replica is replaced by a new one that installs a snapshot of the first. */
  async replace(): Promise<void> {
    await flush(this.first);
    const reader = await call<SnapshotReader>((done) => this.first.openSnapshot(done));
    const chunks = await readSnapshot(reader, 1024 * 1024);
    reader.close();
    this.twin = await newTwin();
    await install(this.twin, chunks, reader.slot);
  }

  async compareReads(): Promise<void> {
    deepStrictEqual(
      await readEverything(this.twin, this.wallMs),
      await readEverything(this.first, this.wallMs),
    );
  }

  private async apply(value: Value): Promise<readonly CommandResult[]> {
    const { first, twin } = this;
    const slot = first.appliedThrough + 1;
    for (const state of [first, twin])
      await call<void>((done) => {
        if (state.prepare(value, done)) done(null, undefined);
      });
    const before = process.cpuUsage();
    const results = first.apply(slot, value);
    const cpuMs = process.cpuUsage(before).user / 1_000;
    ok(cpuMs < SLOT_CPU_MS_MAX, `slot ${slot} took ${cpuMs} ms`);
    const ofTwin = withLittleStack(() => twin.apply(slot, value));
    const sent = (result: CommandResult): Uint8Array => deliver({ type: 'result', result });
    deepStrictEqual(ofTwin.map(sent), results.map(sent), `the results of slot ${slot} differ`);
    strictEqual(twin.stateHash, first.stateHash, `the states after slot ${slot} differ`);
    deliverEvents(first);
    return results;
  }
}
