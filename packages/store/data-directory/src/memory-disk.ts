/**
 * An in-memory data directory, for the simulator and for tests. MemoryDisk models the hardware: it survives crashes,
 * and tests can corrupt it. openMemoryDirectory starts a simulated process on it, using the same code that opens real
 * directories (directory.ts).
 *
 * As on a real disk, the directory has a Paxos log with a write-ahead log (WAL), and a state: the key-value data
 * that results from applying the log. At startup, a "check" reads both to find damage (verify/verification.ts).
 */
import type { Identity, Incarnation } from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import { StateStore } from '@kvd/state';
import {
  asPromise,
  asStoreError,
  DirectoryError,
  initialLogOps,
  formatAckFile,
  emptyLog,
  MemoryContent,
  MemoryAckFile,
  MemoryStore,
  OrderedLogStore,
  type OrderedStore,
  type Schedule,
  scheduleMicrotask,
  MemoryWalFiles,
  StoreError,
  type WalFiles,
  type WalLimits,
} from '@kvd/storage';
import {
  type CheckOutcome,
  type DirectoryAndState,
  type LogDirectoryOptions,
  openLogDirectory,
  type PartCheckReport,
  Verification,
  verifyLogPart,
  type DataDirectoryPart,
  type StorePart,
  type VerificationResult,
} from '@kvd/log-directory';
import { verifyStatePart } from './verify/verify-state.js';
import type { StateDisk } from './directory-state.js';
import { type OpenDirectoryOptions, type OpenedDirectory, openOnDisk } from './kv-directory.js';

/** `log`, `state`, or `values`, which holds the state's large values (state-store.ts). */
export type MemoryDatabaseName = StorePart | 'values';

/** The name of the WAL among the disk's stores. */
const WAL = 'wal';

/** A disk with one data directory. Tests damage it through its public fields. */
export class MemoryDisk {
  /** The content of each database. The WAL is modeled as a database with one record per sector. */
  readonly stores = new Map<MemoryDatabaseName | typeof WAL, MemoryContent>();
  /** The small text files, such as identity.json. */
  readonly texts = new Map<DataDirectoryPart, string>();
  /** The file that holds the number of the last acknowledged log write (ack-file.ts); null if there is none. */
  ackFile: Buffer | null = null;
  /** One entry for each time that a damaged directory was moved aside. The damaged data itself is not kept. */
  readonly quarantined: { readonly label: string; readonly reason: string }[] = [];
  private process: MemoryProcess | null = null;

  /** By default the WAL's limits are much lower than on a real disk. */
  constructor(readonly walLimits?: WalLimits) {}

  get log(): MemoryContent | undefined {
    return this.stores.get('log');
  }

  get wal(): MemoryContent | undefined {
    return this.stores.get(WAL);
  }

  /** The state without the values that are stored separately. */
  get state(): MemoryContent | undefined {
    return this.stores.get('state');
  }

  /** Crashes the process that has the disk open: unsynced writes are lost, callbacks never called. */
  crash(): void {
    this.process?.crash();
    this.process = null;
  }

  /** Copies the directory as it is now. */
  copy(): MemoryDisk {
    const copy = new MemoryDisk(this.walLimits);
    for (const [part, content] of this.stores) copy.stores.set(part, content.clone());
    for (const [part, text] of this.texts) copy.texts.set(part, text);
    copy.ackFile = this.ackFile === null ? null : Buffer.from(this.ackFile);
    return copy;
  }

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.crash();
    this.stores.clear();
    this.texts.clear();
    this.ackFile = null;
    this.quarantined.length = 0;
  }

  /** @throws DirectoryError locked */
  lock(process: MemoryProcess): void {
    if (this.process !== null) throw new DirectoryError('locked', 'the disk is in use by another process');
    this.process = process;
  }

  unlock(process: MemoryProcess): void {
    if (this.process === process) this.process = null;
  }
}

/** Timers for a process on a MemoryDisk, and fault injection for the verification of its directory. */
export interface MemoryProcessPorts {
  after(ms: number, task: () => void): void;
  /** True if this check is to be terminated early, for a reason unrelated to the disk. */
  shouldKillCheck(): boolean;
}

/** Initial inactivity timeout for a check on a MemoryDisk. */
const INACTIVITY_TIMEOUT_MS = 100;
/** Ports without timers: the disk responds immediately. */
const NO_TIMERS: MemoryProcessPorts = { after: () => undefined, shouldKillCheck: () => false };

/**
 * Opens the disk as a process does at startup. After a crash() of the disk, open it again. `newIncarnation` is called
 * when the disk is formatted, and returns the directory's new unique id. `schedule` decides when the log's disk
 * operations complete, and `stateSchedule` does the same for the state.
 * @throws DirectoryError, StoreError as for openDirectory
 */
export async function openMemoryDirectory(
  disk: MemoryDisk,
  options: OpenDirectoryOptions & { readonly newIncarnation: () => Incarnation },
  schedule: Schedule = scheduleMicrotask,
  stateSchedule: Schedule = schedule,
  ports: MemoryProcessPorts = NO_TIMERS,
): Promise<OpenedDirectory> {
  const schedules = { log: schedule, state: stateSchedule };
  const process = new MemoryProcess(disk, schedules, options.newIncarnation, ports);
  disk.lock(process);
  try {
    const opened = await openOnDisk(process, options);
    return {
      ...opened,
      async close() {
        await opened.close();
        disk.unlock(process);
      },
    };
  } catch (error) {
    disk.unlock(process);
    throw error;
  }
}

/**
 * Opens the disk for an application's machine, whose files are the records of the store `state`. The disk stays locked
 * until its crash().
 */
export async function openMemoryMachineDirectory(
  disk: MemoryDisk,
  options: LogDirectoryOptions & { readonly newIncarnation: () => Incarnation },
  schedule: Schedule,
  ports: MemoryProcessPorts,
): Promise<DirectoryAndState<MemoryContent>> {
  const process = new MemoryProcess(disk, { log: schedule, state: schedule }, options.newIncarnation, ports);
  disk.lock(process);
  const open = async (): Promise<MemoryContent> => {
    const content = disk.state ?? new MemoryContent();
    disk.stores.set('state', content);
    return content;
  };
  return openLogDirectory(
    process,
    { service: 'kvd/log', parts: ['state'], verifiedParts: [], create: open, open },
    options,
  );
}

/** A new log in memory, for tests of a replica. */
export function createMemoryLog(identity: Identity, schedule: Schedule = scheduleMicrotask): OrderedLogStore {
  const content = new MemoryContent();
  content.apply(initialLogOps(identity));
  const loaded = emptyLog(identity);
  const ackFile = new MemoryAckFile(formatAckFile(loaded.recovered.writeNumber));
  const store = new MemoryStore(content, schedule);
  const walFiles = new MemoryWalFiles();
  const verify = (done: Done<void>): void =>
    verifyLogPart(new MemoryStore(content, schedule), ackFile, walFiles, done);
  return new OrderedLogStore({ store, ackFile, walFiles, verify }, loaded);
}

function isDatabase(part: DataDirectoryPart): part is MemoryDatabaseName {
  return part === 'log' || part === 'state' || part === 'values';
}

/** A simulated process that has a MemoryDisk open. Its methods are documented in directory-disk.ts. */
class MemoryProcess implements StateDisk {
  readonly name = 'the memory disk';
  /** The stores that this process has opened. They crash with it. */
  private readonly opened: MemoryStore[] = [];
  /** Number of operations that the disk has completed. A check times out if this stops growing. */
  private completedOps = 0;
  private readonly wal: MemoryWalFiles;

  constructor(
    private readonly disk: MemoryDisk,
    private readonly schedules: Readonly<Record<StorePart, Schedule>>,
    readonly newIncarnation: () => Incarnation,
    private readonly ports: MemoryProcessPorts,
  ) {
    this.wal = new MemoryWalFiles(
      { content: () => disk.wal, open: () => this.database(WAL, { createIfMissing: true }) },
      disk.walLimits,
    );
  }

  crash(): void {
    for (const store of this.opened) store.crash();
    this.wal.crash();
  }

  /** The part `acknowledged` is the ack file, and `set-aside` is the directory of quarantined data. */
  exists(part: DataDirectoryPart): boolean {
    if (isDatabase(part)) return this.disk.stores.has(part);
    if (part === 'acknowledged') return this.disk.ackFile !== null;
    if (part === 'set-aside') return this.disk.quarantined.length > 0;
    return this.disk.texts.has(part);
  }

  unknownSubdirectories(): readonly string[] {
    return [];
  }

  readText(part: DataDirectoryPart): string | null {
    return this.disk.texts.get(part) ?? null;
  }

  writeText(part: DataDirectoryPart, text: string): void {
    this.disk.texts.set(part, text);
  }

  remove(parts: readonly DataDirectoryPart[]): void {
    for (const part of parts) {
      // The WAL is in the log's directory.
      if (part === 'log') {
        this.disk.stores.delete(WAL);
        this.wal.close();
      }
      if (isDatabase(part)) this.disk.stores.delete(part);
      else if (part === 'acknowledged') this.disk.ackFile = null;
      else this.disk.texts.delete(part);
    }
  }

  dropState(): void {
    this.remove(['state', 'values']);
  }

  quarantine(parts: readonly DataDirectoryPart[], label: string, reason: string): string {
    this.remove(parts);
    this.disk.quarantined.push({ label, reason });
    return `set-aside/${this.disk.quarantined.length}-${label}`;
  }

  quarantinedDirectories(): readonly string[] {
    return this.disk.quarantined.map(({ label }, i) => `set-aside/${i + 1}-${label}`);
  }

  async openLog(createIfMissing: boolean): Promise<MemoryStore> {
    return this.database('log', { createIfMissing });
  }

  /** `mayCreate` allows creating the `values` database if it is missing. */
  openState(createIfMissing: boolean, mayCreate = true): Promise<OrderedStore> {
    return StateStore.open({
      mayCreate,
      // Build a large batch at once, without yielding to the event loop.
      paced: false,
      // A small limit, so that simulations exercise the deletion of obsolete values.
      outdatedMax: 8,
      // The allowance for deleted values whose space has not been reclaimed.
      deadBytesMax: 0,
      hasValues: () => this.disk.stores.has('values'),
      openRecords: async () => this.database('state', { createIfMissing }),
      openValues: async (create) => this.database('values', { createIfMissing: create }),
    });
  }

  private database(
    name: MemoryDatabaseName | typeof WAL,
    { createIfMissing }: { createIfMissing: boolean },
  ): MemoryStore {
    let content = this.disk.stores.get(name);
    if (content === undefined) {
      if (!createIfMissing) throw new StoreError('damaged', `${name} does not exist`);
      content = new MemoryContent();
      this.disk.stores.set(name, content);
    }
    const schedule = this.schedules[name === 'log' || name === WAL ? 'log' : 'state'];
    const store = new MemoryStore(content, (task, kind) =>
      schedule(() => {
        this.completedOps += 1;
        task();
      }, kind),
    );
    this.opened.push(store);
    return store;
  }

  createAckFile(bytes: Buffer): void {
    this.disk.ackFile = bytes;
  }

  openAckFile(): MemoryAckFile {
    if (this.disk.ackFile === null) throw new StoreError('damaged', 'the ack file is missing');
    return new MemoryAckFile(this.disk.ackFile);
  }

  walFiles(): WalFiles {
    return this.wal;
  }

  verify(parts: readonly StorePart[]): Promise<VerificationResult> {
    const { ports } = this;
    const verification = new Verification({
      inactivityTimeoutMs: INACTIVITY_TIMEOUT_MS,
      run: (selectedParts, _mode, inactivityTimeoutMs) => this.check(selectedParts, inactivityTimeoutMs),
      pause: (ms) => new Promise((resolve) => ports.after(ms, resolve)),
      onWait: () => undefined,
    });
    return verification.run(parts);
  }

  async assertResponsive(): Promise<void> {}

  nowMs(): number {
    return 0;
  }

  /** A real directory holds back a reserve file of disk space for when the disk is full. This disk needs none. */
  setReserve(): void {}

  hasReserve(): boolean {
    return true;
  }

  /** Simulates a check in a child process, which is killed if the disk stops responding. */
  private check(parts: readonly StorePart[], inactivityTimeoutMs: number): Promise<CheckOutcome> {
    const reports: PartCheckReport[] = [];
    if (this.ports.shouldKillCheck())
      return Promise.resolve({ reports, timedOut: false, reason: 'it was killed' });
    // The stores from this index on are opened by this check, and crash with it on a timeout.
    const firstStoreOfCheck = this.opened.length;
    return new Promise((resolve, reject) => {
      let isFinished = false;
      const finish = (timedOut: boolean): void => {
        isFinished = true;
        resolve({ reports, timedOut, reason: timedOut ? 'the disk did not respond' : '' });
      };
      const armWatchdog = (opsWhenArmed: number): void =>
        this.ports.after(inactivityTimeoutMs, () => {
          if (isFinished) return;
          if (opsWhenArmed !== this.completedOps) return armWatchdog(this.completedOps);
          for (const store of this.opened.splice(firstStoreOfCheck)) store.crash();
          this.wal.close();
          finish(true);
        });
      armWatchdog(this.completedOps);
      this.checkParts(parts, reports).then(
        () => finish(false),
        (error: Error) => {
          isFinished = true;
          reject(error);
        },
      );
    });
  }

  private async checkParts(parts: readonly StorePart[], reports: PartCheckReport[]): Promise<void> {
    for (const part of parts) {
      const reason = await this.damageOf(part);
      reports.push(reason === null ? { part, kind: 'ok' } : { part, kind: 'damaged', reason });
      // If the log is damaged, the state is quarantined too, so it need not be checked.
      if (part === 'log' && reason !== null) return;
    }
  }

  /** Verifies one part without creating anything. Returns a description of its damage, or null if it is intact. */
  private async damageOf(part: StorePart): Promise<string | null> {
    if (!this.disk.stores.has(part)) return `${part} is missing`;
    // As on a real disk, a read that fails does not prove damage.
    try {
      const createIfMissing = false;
      const mayCreateValues = false;
      const store =
        part === 'log'
          ? this.database('log', { createIfMissing })
          : await this.openState(createIfMissing, mayCreateValues);
      await asPromise<void>((done) => {
        const checksEveryRecord = true;
        if (part === 'state') verifyStatePart(store, checksEveryRecord, done);
        else verifyLogPart(store, { read: () => this.openAckFile().read() }, this.wal, done);
      });
      return null;
    } catch (error) {
      const { kind, message } = asStoreError(error);
      if (kind === 'damaged') return message;
      throw error;
    }
  }
}
