/**
 * An in-memory data directory, for the simulator and for tests. MemoryDisk models the hardware: it survives crashes,
 * and tests can corrupt it. openMemoryDirectory starts a simulated process on it, using the same code that opens real
 * directories.
 */
import type { Identity, Incarnation } from '@kvd/paxos';
import type { Done } from '@kvd/replica';
import { StateStore } from '@kvd/state';
import {
  ALL_KEYS,
  asPromise,
  asStoreError,
  DirectoryError,
  formatLogOps,
  formatSide,
  freshLog,
  MemoryContent,
  MemorySideFile,
  MemoryStore,
  OrderedLogStore,
  type OrderedStore,
  type Schedule,
  scheduleMicrotask,
  SECTOR_BYTES,
  StoreError,
  type StoreOp,
  type WalFile,
} from '@kvd/storage';
import { type CheckOutcome, type PartCheckReport, Verification } from './verify/verification.js';
import { verifyLogPart, verifyStatePart } from './verify/verify-parts.js';
import type { DirectoryDisk, DataDirectoryPart, StorePart, VerificationResult } from './directory-disk.js';
import { type DirectoryRequest, type OpenedDirectory, openOnDisk } from './directory.js';

/** The values of the state have a database of their own (state-store.ts). */
export type MemoryDatabaseName = StorePart | 'values';

/** Kept small, so that simulations exercise many WAL checkpoints. */
const WAL_SECTORS = 16;

/** A disk with one data directory. Tests damage it through its public fields. */
export class MemoryDisk {
  /** `ahead` is the WAL file, with one record per sector. */
  readonly stores = new Map<MemoryDatabaseName | 'ahead', MemoryContent>();
  readonly texts = new Map<DataDirectoryPart, string>();
  /** The ack file; null if there is none. */
  side: Buffer | null = null;
  /** What was quarantined, and why. */
  readonly aside: { readonly label: string; readonly reason: string }[] = [];
  private process: MemoryProcess | null = null;

  get log(): MemoryContent | undefined {
    return this.stores.get('log');
  }

  get ahead(): MemoryContent | undefined {
    return this.stores.get('ahead');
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

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.crash();
    this.stores.clear();
    this.texts.clear();
    this.side = null;
    this.aside.length = 0;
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
  isCutShort(): boolean;
}

/** Initial inactivity timeout for a check on a MemoryDisk. */
const SILENT_MS_MAX = 100;
/** Ports without timers: the disk responds immediately. */
const NO_TIMERS: MemoryProcessPorts = { after: () => undefined, isCutShort: () => false };

/**
 * Opens the disk as a process does at startup. After a crash() of the disk, open it again. `newIncarnation` is called
 * when the disk is formatted.
 * @throws DirectoryError, StoreError as for openDirectory
 */
export async function openMemoryDirectory(
  disk: MemoryDisk,
  request: DirectoryRequest & { readonly newIncarnation: () => Incarnation },
  schedule: Schedule = scheduleMicrotask,
  stateSchedule: Schedule = schedule,
  ports: MemoryProcessPorts = NO_TIMERS,
): Promise<OpenedDirectory> {
  const schedules = { log: schedule, state: stateSchedule };
  const process = new MemoryProcess(disk, schedules, request.newIncarnation, ports);
  disk.lock(process);
  try {
    const opened = await openOnDisk(process, request);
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

/** A new log in memory, for tests of a replica. */
export function createMemoryLog(identity: Identity, schedule: Schedule = scheduleMicrotask): OrderedLogStore {
  const content = new MemoryContent();
  content.apply(formatLogOps(identity));
  const loaded = freshLog(identity);
  const side = new MemorySideFile(formatSide(loaded.recovered.marker));
  const store = new MemoryStore(content, schedule);
  const verify = (done: Done<void>): void => {
    verifyLogPart(new MemoryStore(content, schedule), side, undefined, done);
  };
  return new OrderedLogStore({ store, side, verify }, loaded);
}

function sectorOps(sectors: Buffer, position: number): StoreOp[] {
  return Array.from({ length: sectors.length / SECTOR_BYTES }, (_, i) => ({
    key: Buffer.of(position / SECTOR_BYTES + i),
    value: sectors.subarray(i * SECTOR_BYTES, (i + 1) * SECTOR_BYTES),
  }));
}

function isDatabase(part: DataDirectoryPart): part is MemoryDatabaseName {
  return part === 'log' || part === 'state' || part === 'values';
}

/** A process that has a MemoryDisk open. */
class MemoryProcess implements DirectoryDisk {
  readonly name = 'the memory disk';
  private readonly opened: MemoryStore[] = [];
  /** Number of operations that the disk has completed. */
  private answers = 0;
  /** The torn write that a crash would leave of the WAL write in flight. */
  private torn: readonly StoreOp[] = [];

  constructor(
    private readonly disk: MemoryDisk,
    private readonly schedules: Readonly<Record<StorePart, Schedule>>,
    readonly newIncarnation: () => Incarnation,
    private readonly ports: MemoryProcessPorts,
  ) {}

  crash(): void {
    for (const store of this.opened) store.crash();
    if (this.torn.length > 0) this.disk.ahead?.apply(this.torn);
  }

  exists(part: DataDirectoryPart): boolean {
    if (isDatabase(part)) return this.disk.stores.has(part);
    if (part === 'acknowledged') return this.disk.side !== null;
    if (part === 'set-aside') return this.disk.aside.length > 0;
    return this.disk.texts.has(part);
  }

  strangers(): readonly string[] {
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
      // The WAL file is in the log's directory.
      if (part === 'log') this.disk.stores.delete('ahead');
      if (isDatabase(part)) this.disk.stores.delete(part);
      else if (part === 'acknowledged') this.disk.side = null;
      else this.disk.texts.delete(part);
    }
  }

  dropState(): void {
    this.remove(['state', 'values']);
  }

  setAside(parts: readonly DataDirectoryPart[], label: string, reason: string): string {
    this.remove(parts);
    this.disk.aside.push({ label, reason });
    return `set-aside/${this.disk.aside.length}-${label}`;
  }

  async openLog(createIfMissing: boolean): Promise<MemoryStore> {
    return this.database('log', createIfMissing);
  }

  openState(createIfMissing: boolean, mayCreate = true): Promise<OrderedStore> {
    return StateStore.open({
      mayCreate,
      paced: false,
      // A small limit, so that simulations exercise the deletion of obsolete values.
      outdatedMax: 8,
      deadBytesMax: 0,
      hasValues: () => this.disk.stores.has('values'),
      openRecords: async () => this.database('state', createIfMissing),
      openValues: async (create) => this.database('values', create),
    });
  }

  private database(name: MemoryDatabaseName | 'ahead', createIfMissing: boolean): MemoryStore {
    let content = this.disk.stores.get(name);
    if (content === undefined) {
      if (!createIfMissing) throw new StoreError('damaged', `${name} does not exist`);
      content = new MemoryContent();
      this.disk.stores.set(name, content);
    }
    const schedule = this.schedules[name === 'log' || name === 'ahead' ? 'log' : 'state'];
    const store = new MemoryStore(content, (task, kind) =>
      schedule(() => {
        this.answers += 1;
        task();
      }, kind),
    );
    this.opened.push(store);
    return store;
  }

  createSide(bytes: Buffer): void {
    this.disk.side = bytes;
  }

  openSide(): MemorySideFile {
    if (this.disk.side === null) throw new StoreError('damaged', 'the side file is missing');
    return new MemorySideFile(this.disk.side);
  }

  aheadFile(): WalFile {
    const bytes = WAL_SECTORS * SECTOR_BYTES;
    let open: MemoryStore | null = null;
    return {
      bytes,
      read: () => {
        const sectors = this.disk.ahead?.slice(ALL_KEYS);
        return sectors === undefined ? null : Buffer.concat(sectors.map(([, sector]) => sector));
      },
      make: () => {
        const content = new MemoryContent();
        content.apply(sectorOps(Buffer.alloc(bytes), 0));
        this.disk.stores.set('ahead', content);
      },
      write: (sectors, position, done) => {
        // A crash leaves every sector intact except the first, of which only the envelope survives.
        this.torn = sectorOps(Buffer.from(sectors).fill(0xff, 32, SECTOR_BYTES), position);
        open ??= this.database('ahead', false);
        open.batch(sectorOps(sectors, position), (error) => {
          this.torn = [];
          done(error, undefined);
        });
      },
      close: () => {
        open = null;
      },
    };
  }

  verify(parts: readonly StorePart[]): Promise<VerificationResult> {
    const { ports } = this;
    const verification = new Verification({
      silentMsMax: SILENT_MS_MAX,
      run: (some, _how, silentMsMax) => this.check(some, silentMsMax),
      pause: (ms) => new Promise((resolve) => ports.after(ms, resolve)),
      onWait: () => undefined,
    });
    return verification.verdict(parts);
  }

  async mustAnswer(): Promise<void> {}

  nowMs(): number {
    return 0;
  }

  setReserve(): void {}

  hasReserve(): boolean {
    return true;
  }

  /** Simulates a check in a child process, which is killed if the disk stops responding. */
  private check(parts: readonly StorePart[], silentMsMax: number): Promise<CheckOutcome> {
    const reports: PartCheckReport[] = [];
    if (this.ports.isCutShort()) return Promise.resolve({ reports, wasSilent: false, how: 'it was killed' });
    const first = this.opened.length;
    return new Promise((resolve, reject) => {
      let isOver = false;
      const end = (wasSilent: boolean): void => {
        isOver = true;
        resolve({ reports, wasSilent, how: wasSilent ? 'the disk did not answer' : '' });
      };
      const watch = (answers: number): void =>
        this.ports.after(silentMsMax, () => {
          if (isOver) return;
          if (answers !== this.answers) return watch(this.answers);
          for (const store of this.opened.splice(first)) store.crash();
          end(true);
        });
      watch(this.answers);
      this.checkParts(parts, reports).then(
        () => end(false),
        (error: Error) => {
          isOver = true;
          reject(error);
        },
      );
    });
  }

  private async checkParts(parts: readonly StorePart[], reports: PartCheckReport[]): Promise<void> {
    for (const part of parts) {
      const reason = await this.damageOf(part);
      reports.push(reason === null ? { part, kind: 'ok' } : { part, kind: 'damaged', reason });
      if (part === 'log' && reason !== null) return;
    }
  }

  private async damageOf(part: StorePart): Promise<string | null> {
    if (!this.disk.stores.has(part)) return `${part} is missing`;
    // As on a real disk, a read that fails does not prove damage.
    try {
      const store = part === 'log' ? this.database('log', false) : await this.openState(false, false);
      await asPromise<void>((done) => {
        if (part === 'state') verifyStatePart(store, true, done);
        else verifyLogPart(store, { read: () => this.openSide().read() }, this.aheadFile(), done);
      });
      return null;
    } catch (error) {
      const { kind, message } = asStoreError(error);
      if (kind === 'damaged') return message;
      throw error;
    }
  }
}
