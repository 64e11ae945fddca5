/** The library's own part of the replicated state. It follows from the log, and begins every snapshot. */
import { configurationsCodec, NO_LEADER } from '@kvd/log';
import { type Decoded, record, uint } from '@kvd/protocol/base';
import { IdTable } from './id-table.js';
import { Sessions } from './sessions.js';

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
  readonly ids = new IdTable();

  constructor(head: Head = EMPTY_HEAD) {
    this.head = { ...head };
  }
}
