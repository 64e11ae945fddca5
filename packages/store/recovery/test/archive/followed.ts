/** Writes an archive from a state in memory, as `kvctl archive run` does from a replica. */
import {
  ArchiveDirectory,
  baseName,
  encodeLogItem,
  type LogItem,
  maintainArchive,
  SegmentBuilder,
} from '@kvd/archive';
import type { Value } from '@kvd/paxos';
import { type Command, encodeCommand, NO_ORIGIN } from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { createMemoryState, type KvState, type StateSnapshot } from '@kvd/state';
import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import type { Test } from 'tap';
import { apply, call, flush, scanAll, scratch, text } from '../../../state/test/helpers.js';
import { readStoreArchive } from '../../src/archive/archive.js';
import { ArchivePurger, type PurgeOutcome } from '../../src/archive/archive-purger.js';
import { BackupWriter } from '../../src/backup/backup-writer.js';

export const CLUSTER = 'cd'.repeat(16);
const VOTER = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' } as const;
export const INITIAL_CONFIGURATION = {
  clusterId: CLUSTER,
  alpha: 16,
  replaces: 0,
  members: [VOTER],
  acceptQuorum: 0,
};
export const HOUR = 3_600_000;

/** A replica's state, and an archive that follows it. */
export class Followed {
  readonly state: KvState = createMemoryState();
  readonly folder: ArchiveDirectory;
  /** Every slot's value, from slot 1 on. */
  readonly log: Value[] = [];
  #part = this.#begin();

  constructor(path: string) {
    this.folder = new ArchiveDirectory(path);
  }

  /** Applies a batch proposed at the given time by a leader with ballot `counter`.1. */
  async do(counter: number, wallMs: number, commands: readonly Command[], clusterMs = wallMs): Promise<void> {
    const ballot = { counter, replicaId: 1 };
    const encoded = commands.map((command) => encodeCommand(command));
    const bytes = encodeBatch({ ballot, clusterMs, wallMs, commands: encoded });
    await this.take({ type: 'batch', bytes });
  }

  async take(value: Value): Promise<void> {
    await apply(this.state, value);
    this.log.push(value);
    this.add({ type: 'entry', slot: this.state.appliedThrough, value });
  }

  /** Records the state hash in the log, as replicas do. */
  mark(stateHash = this.state.stateHash): void {
    const { appliedThrough: slot, revision } = this.state;
    this.add({ type: 'state', slot, revision, stateHash });
  }

  add(item: LogItem): void {
    this.#part.add({ item, bytes: encodeLogItem(item) });
  }

  async save(completeMs: number): Promise<void> {
    await this.#part.write(this.folder, completeMs);
    this.#part = this.#begin();
  }

  async base(wallMs: number): Promise<void> {
    await this.folder.write(baseName(this.state.appliedThrough), [await this.backup(wallMs)]);
  }

  /** Saves the log, takes a base backup, and purges its erasures. */
  async purge(wallMs: number, keepMs?: number): Promise<PurgeOutcome> {
    this.mark();
    await this.save(wallMs);
    const purger = await ArchivePurger.open(this.folder);
    await purger.onErasureTable(this.state.erasures.list(0, this.state.erasures.lastId));
    await this.base(wallMs);
    return purger.purge(undefined, keepMs);
  }

  async backup(wallMs: number): Promise<Buffer> {
    await flush(this.state);
    const snapshot = await call<StateSnapshot | null>((done) => this.state.openDurable('present', done));
    if (snapshot === null) throw new Error('no snapshot');
    const origin = { version: '1', clusterId: CLUSTER, replicaId: 1, wallMs };
    const writer = new BackupWriter(snapshot, origin);
    const parts: Buffer[] = [];
    for (;;) {
      const part = await call<Buffer | null>((done) => writer.next(1000, done));
      if (part === null) break;
      parts.push(part);
    }
    return Buffer.concat(parts);
  }

  #begin(): SegmentBuilder {
    const origin = { clusterId: CLUSTER, replicaId: 1, version: '1', firstSlot: 1 };
    return new SegmentBuilder(encodeLogItem({ type: 'origin', ...origin }));
  }
}

export async function follow(t: Test, clusterVersion = 0): Promise<Followed> {
  const followed = new Followed(scratch(t));
  await followed.folder.initialize({ clusterId: CLUSTER, service: 'kvd' });
  const configuration = { ...INITIAL_CONFIGURATION, ...(clusterVersion > 0 && { level: clusterVersion }) };
  await followed.take({ type: 'configuration', configuration });
  return followed;
}

export const contentOf = async (state: KvState, revision = 0): Promise<string[]> =>
  (await scanAll(state, { revision })).map(({ key, value }) => `${text(key)}=${text(value)}`);

export function erase(prefix: string, principal = '', reason = ''): Command {
  const target = { type: 'prefix', prefix: Buffer.from(prefix) } as const;
  return {
    type: 'noted',
    principal,
    reason,
    command: encodeCommand({ type: 'erase', origin: NO_ORIGIN, target }),
  };
}

/** The files below the directory that contain the text. Archives and LevelDB's write-ahead logs are not compressed. */
export function filesWith(directory: string, marker: string): string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => readFileSync(path).includes(marker))
    .map((path) => relative(directory, path));
}

export async function maintain(
  folder: ArchiveDirectory,
  keepMs: number,
  nowMs?: number,
  replicaNowMs?: number,
): Promise<void> {
  await maintainArchive(folder, await readStoreArchive(folder), keepMs, nowMs, replicaNowMs);
}
