/** Test fixture: the state of a cluster with authentication enabled, and clocks that the test sets. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  NO_ORIGIN,
  INTERNAL_TOKEN,
  tokenIdOf,
  versionOf,
} from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import type { MemoryStore } from '@kvd/storage';
import { KvState } from '../src/kv-state.js';
import { freshState, loadState, type LoadedState } from '../src/persistence/state-loader.js';
import { freshMemoryStore, SMALL_CACHE } from './fresh-store.js';
import { apply, call, flush } from './helpers.js';

export const WALL = 1_700_000_000_000;

export class Cluster {
  clusterMs = 1_000;
  wallMs = WALL;
  slots = 1;
  state: KvState;

  private constructor(readonly store: MemoryStore) {
    this.state = new KvState(store, freshState(), SMALL_CACHE);
  }

  static async start(level = versionOf('token-identity')): Promise<Cluster> {
    const cluster = new Cluster(await freshMemoryStore());
    await cluster.setLevel(level);
    const enable = {
      type: 'auth-enable',
      origin: NO_ORIGIN,
      name: 'root',
      token: tokenIdOf('root'),
    } as const;
    await cluster.as('', enable);
    return cluster;
  }

  async setLevel(level: number): Promise<void> {
    const incarnation = 'ab'.repeat(16);
    const members = [{ replicaId: 1, incarnation, role: 'voter', address: '127.0.0.1:1' }] as const;
    const replaces = this.state.configurations.at(-1)?.slot ?? 0;
    const configuration = { clusterId: 'cd'.repeat(16), alpha: 1, replaces, members, acceptQuorum: 0, level };
    await apply(this.state, { type: 'configuration', configuration });
  }

  /** Runs commands as `who`, which is either a token's secret or its id. */
  async as(who: string, ...commands: readonly Command[]): Promise<CommandResult> {
    const token = who.length === 32 ? who : who === '' ? INTERNAL_TOKEN : tokenIdOf(who);
    const asked = commands.map((command) =>
      encodeCommand({ type: 'asked', token, command: encodeCommand(command) }),
    );
    const { clusterMs, wallMs } = this;
    const batch = { ballot: { counter: 1, replicaId: 1 }, clusterMs, wallMs, commands: asked };
    const results = await apply(this.state, { type: 'batch', bytes: encodeBatch(batch) });
    return results.at(-1) as CommandResult;
  }

  /** Simulates a restart: flushes the state, loads it again and checks that its hash is unchanged. */
  async reload(): Promise<void> {
    await flush(this.state);
    const before = this.state.stateHash;
    const loaded = await call<LoadedState | null>((done) => loadState(this.store, done));
    this.state = new KvState(this.store, loaded as LoadedState, SMALL_CACHE);
    if (this.state.stateHash !== before) throw new Error('a restart finds another state');
  }
}
