/** What a replica of an application's machine needs from its host, which is `openLog()` or the simulator. */
import type { LogOptions, LogPorts, ReadSource, WitnessState } from '@kvd/log-core';
import type { ChosenEntry } from '@kvd/paxos';
import type { BufferPool, KvdError } from '@kvd/protocol';

/** A directory for snapshots and a few small files. Its methods reject if the disk fails. */
export interface MachineFiles {
  /** The names of the files, without drafts. */
  list(): Promise<readonly string[]>;
  /** The file stays readable until it is closed, even if it is removed. One that is missing or unreadable counts as damaged. */
  open(name: string, source?: ReadSource): Promise<ReadableFile>;
  /** Begins a file that has no name yet. A crash discards it. */
  createDraft(): Promise<DraftFile>;
  /** Removes a file durably, if it exists. */
  remove(name: string): Promise<void>;
  /** Opens a file for appending, and creates it if necessary. */
  openUnsynced(name: string): UnsyncedFile;
}

/** Its methods ignore errors. */
export interface UnsyncedFile {
  /** The bytes survive the end of the process, but perhaps not a power failure. */
  append(bytes: Uint8Array): void;
  /** Blocks until the file and the bytes so far would survive a power failure. */
  sync(): void;
  close(): void;
}

/** Disposing closes it, and never rejects. */
export interface ReadableFile extends AsyncDisposable {
  readonly size: number;
  /** Returns a new buffer, which is shorter than `length` only at the end of the file. */
  read(position: number, length: number): Promise<Buffer>;
}

/** Disposing removes it, unless it was committed, and never rejects. */
export interface DraftFile extends AsyncDisposable {
  /** The caller may reuse `bytes` once this has settled. */
  append(bytes: Uint8Array): Promise<void>;
  /** Syncs the contents, and then names the file atomically and durably. */
  commit(name: string): Promise<void>;
}

export interface MachineOptions extends Omit<LogOptions, 'snapshotIntervalMs' | 'witness'> {
  /** The log keeps at least this many bytes of the newest commands and events. Default: 0, or 1 GiB once there are events. */
  readonly retainBytes?: number | undefined;
  /** How long ids are remembered while this replica leads. Default: an hour. */
  readonly idRetentionMs?: number | undefined;
  /** How long an idle session is remembered. All replicas need the same value. Default: two hours. */
  readonly sessionIdleMs?: number;
  /** True from a quarantine of the log until the readmission. A machine's own storage is then rebuilt from a peer. */
  readonly hasLostLog?: boolean;
  /** The most bytes in one block of a snapshot. Default: 1 MiB. */
  readonly snapshotBlockBytes?: number;
  /** Applying yields to the event loop after this long. With 0, it yields after every command. Default: 10. */
  readonly applySliceMs?: number;
}

export interface MachinePorts extends Omit<LogPorts, 'state' | 'steadyMs' | 'buffers'> {
  readonly buffers: BufferPool;
  readonly files: MachineFiles;
  /** Given on a witness, which never calls its machine. */
  readonly witnessState?: WitnessState;
  /** A clock that is never set, and runs on while the machine sleeps. */
  readonly steadyMs: () => number;
  /** A clock that is cheaper to read, and may stop while the machine sleeps. */
  readonly monotonicMs: () => number;
  /** The time in ms since 1970. */
  readonly wallMs: () => number;
  /** The `lagCommands` of a member. Without this port, it is unknown. */
  readonly lagOf?: (replicaId: number) => number | null;
  /** The first slot that the host needs, as for an archiver, or Infinity. */
  readonly retainFrom?: () => number;
  /** Called inside the main loop, after each slot. */
  readonly onApplied?: (entry: ChosenEntry) => void;
  /** Called once, if the machine fails after `start()` has resolved. The host must then call `stop()`. */
  readonly onMachineFailure: (error: KvdError) => void;
  /** Called for a failure of the application's code that stops nothing. */
  readonly onWarning?: (message: string) => void;
}

/** While it is active, a follower applies each slot at once. */
export interface StateObserver {
  isActive(): boolean;
  /** Called inside the main loop, after commands were applied or the state was restored. */
  onApplied(index: number): void;
}
