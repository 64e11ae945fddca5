/** The library's own part of the replicated state. It follows from the log, and begins every snapshot. */
import { crc32 } from 'node:zlib';
import {
  checksumOfValue,
  clusterVersionAt,
  configurationsCodec,
  encodeConfigurations,
  NO_LEADER,
} from '@kvd/log-core';
import type { Slot, Value } from '@kvd/paxos';
import { type Decoded, record, supports, uint } from '@kvd/protocol';
import type { EncodedEvents } from '@kvd/protocol/machine';
import { Hash64 } from '@kvd/storage';
import { ClientSessions } from '../deduplication/client-sessions.js';
import { IdTable } from '../deduplication/id-table.js';
import { IndexJumps } from './index-jumps.js';
import { Sessions } from '../deduplication/sessions.js';

export const headCodec = record('head', {
  slot: uint('slot'),
  /** The index of the last command. */
  index: uint('index'),
  /** The last command that may have changed the machine. Those after it were rejected. */
  changedIndex: uint('changed index'),
  clusterMs: uint('cluster time'),
  timeMs: uint('time'),
  leader: record('leader', { counter: uint('counter'), replicaId: uint('replica id') }),
  configurations: configurationsCodec,
  /** The version in effect. */
  version: uint('version'),
  /** The last `prepare-version`. Its version is 0 if a command has followed it. */
  preparedVersion: uint('prepared version'),
  preparedSlot: uint('prepared slot'),
});

export type Head = Decoded<typeof headCodec>;

export const EMPTY_HEAD: Head = {
  slot: 0,
  index: 0,
  changedIndex: 0,
  clusterMs: 0,
  timeMs: 0,
  leader: NO_LEADER,
  configurations: [],
  version: 0,
  preparedVersion: 0,
  preparedSlot: 0,
};

export class Metadata {
  readonly head: { -readonly [Name in keyof Head]: Head[Name] };
  readonly sessions = new Sessions();
  readonly clients = new ClientSessions();
  readonly ids = new IdTable();
  readonly jumps = new IndexJumps();
  /** The hash chain over the slots (S12). Null before the capability `hash-chain`, because no snapshot has it. */
  chain: Hash64 | null = null;
  /** A checksum of the indexes that replays have skipped on the way to this state, or 0. Nothing else tells it from the state that the log gives. */
  skipChecksum = 0;
  /** True from the first version until the entry `initial-state` (founding.ts). No snapshot is taken meanwhile. */
  isFounding = false;
  /** The last command whose events the log has, or 0. */
  publishedIndex = 0;
  /** The outbox of the snapshot from which this was read, until a restore takes it. */
  readonly unpublished: EncodedEvents[] = [];

  constructor(head: Head = EMPTY_HEAD) {
    this.head = { ...head };
  }

  /** The index that the next command gets. */
  get nextIndex(): number {
    return this.jumps.after(this.head.index);
  }

  /** Called where the first version takes effect. A single founder, and those of earlier releases, continue from their own states. */
  beginFounding(slot: Slot): void {
    const { configurations } = this.head;
    const members = configurations.at(-1)?.configuration.members ?? [];
    this.isFounding =
      supports(clusterVersionAt(configurations, slot), 'one-initial-state') &&
      members.filter(({ role }) => role !== 'witness').length > 1;
  }

  /** Called when the slot has been applied. */
  extendChain(slot: Slot, value: Value): void {
    if (this.chain === null && !supports(clusterVersionAt(this.head.configurations, slot), 'hash-chain'))
      return;
    this.chain ??= this.hashOfEarlierSlots();
    this.chain.mix(slot);
    if (value.type === 'noop') return;
    const bytes =
      value.type === 'batch'
        ? value.bytes
        : encodeConfigurations([{ slot, configuration: value.configuration }]);
    this.chain.mix(value.type === 'batch' ? checksumOfValue(value) : crc32(bytes));
    this.chain.mix(bytes.length);
  }

  /** What the slots before the chain have left. Session ids are random, so different lineages have different ones. */
  private hashOfEarlierSlots(): Hash64 {
    const hash = new Hash64();
    for (const { session, sequence } of this.sessions.all)
      hash.addHalves(crc32(`${session} ${sequence}`), sequence);
    const { index, clusterMs, timeMs, version } = this.head;
    for (const value of [index, clusterMs, timeMs, version]) hash.mix(value);
    return hash;
  }
}
