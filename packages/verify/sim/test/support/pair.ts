/** A state machine and the reference model, which apply the same log. For differential tests of queues. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  NO_ORIGIN,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { type Batch, encodeBatch } from '@kvd/log-core';
import { createMemoryState, DEFAULT_STATE_OPTIONS, type KvState } from '@kvd/state';
import { text } from '../../src/reference/entries.js';
import { ReferenceModel } from '../../src/reference/reference.js';

const ALPHA = 1;
export const START_MS = 1_700_000_000_000;

export class Pair {
  readonly reference = new ReferenceModel();
  readonly state: KvState = createMemoryState(undefined, {
    ...DEFAULT_STATE_OPTIONS,
    outOfLineBytes: 40,
    cacheBytes: 2 ** 20,
  });
  private slot = 0;
  clusterMs = 0;
  /** How far the leader's wall clock has been set back. */
  behindMs = 0;
  level = 0;
  /** The reference model's results for the latest slot. */
  expectedResults: readonly CommandResult[] = [];

  /** Founds the cluster, or raises its version. */
  async found(level = versionOf('jobs')): Promise<void> {
    const member = {
      replicaId: 1,
      role: 'voter',
      incarnation: 'ab'.repeat(16),
      address: '127.0.0.1:1',
    } as const;
    const configuration = {
      clusterId: 'cd'.repeat(16),
      alpha: ALPHA,
      replaces: this.state.configurations.at(-1)?.slot ?? 0,
      members: [member],
      acceptQuorum: 0,
      level,
    };
    this.level = level;
    this.slot += 1;
    this.state.apply(this.slot, { type: 'configuration', configuration });
    this.reference.configure(this.slot, configuration);
  }

  async apply(commands: readonly Command[]) {
    this.slot += 1;
    const { clusterMs } = this;
    const batch: Batch = {
      ballot: { counter: 1, replicaId: 1 },
      clusterMs,
      wallMs: START_MS + clusterMs - this.behindMs,
      commands: commands.map(encodeCommand),
    };
    const value = { type: 'batch', bytes: encodeBatch(batch) } as const;
    await new Promise<void>((resolve) => {
      if (this.state.prepare(value, () => resolve())) resolve();
    });
    const results = this.state.apply(this.slot, value);
    this.expectedResults = this.reference.apply(this.slot, batch);
    return results;
  }

  /** Flushes the state and reloads it from disk. */
  async restart(): Promise<void> {
    this.state.captureSnapshot();
    for (const step of [this.state.persistSnapshot.bind(this.state), this.state.reload.bind(this.state)])
      await new Promise<void>((resolve, reject) =>
        step((error: Error | null) => (error === null ? resolve() : reject(error))),
      );
  }

  keys(): Promise<readonly string[]> {
    return new Promise((resolve, reject) => {
      const bounds = {
        from: Buffer.from('kvd/queue/'),
        to: Buffer.from('kvd/queue0'),
        limit: 0,
        revision: 0,
      };
      const how = {
        keysOnly: false,
        countOnly: false,
        reverse: false,
        timeoutMs: 1,
        consistency: 'stale',
      } as const;
      this.state.scan({ type: 'scan', ...bounds, ...how }, (error, { entries }) => {
        if (error !== null) return reject(error);
        resolve(
          entries.map((each) => `${text(each.key)} ${text(each.value)} ${each.modRevision} ${each.lease}`),
        );
      });
    });
  }

  get expected(): readonly string[] {
    const { versions } = this.reference;
    return versions.keysIn({ from: 'kvd/queue/', to: 'kvd/queue0' }).map((key) => {
      const { value, modRevision, lease } = versions.get(key) ?? { value: '', modRevision: 0, lease: 0 };
      return `${key} ${value} ${modRevision} ${lease}`;
    });
  }
}

export function txn(...success: readonly TxnOperation[]): Command {
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}
