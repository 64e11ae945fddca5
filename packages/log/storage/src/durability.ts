/**
 * How to make a write durable (fsync, O_DSYNC, F_FULLFSYNC) on this operating system and JavaScript runtime
 * (docs/reference/PLATFORMS.md). On Linux with Node.js, O_DSYNC and LevelDB's own sync are enough. Every
 * other combination needs an explicit flush after a write with O_DSYNC, and macOS also after LevelDB's sync.
 */
import { closeSync, fdatasync, openSync } from 'node:fs';

export interface Runtime {
  readonly platform: NodeJS.Platform;
  /** Same as `process.versions`. Deno and Bun report a Node.js version in addition to their own. */
  readonly versions: Readonly<Record<string, string | undefined>>;
}

export interface Durability {
  /**
   * True if a write to a file that was opened with O_DSYNC is durable when it returns. On macOS it stays in the
   * drive's cache, and Deno 2.3 drops the flag without an error.
   */
  readonly isDsyncEnough: boolean;
  /** True if LevelDB's own sync is durable. On macOS it is fsync(2), which does not flush the drive's cache. */
  readonly isLevelDbSyncEnough: boolean;
  /** Why even `flush` may not be durable on this platform; null if it is durable. */
  readonly warning: string | null;
  /** Syncs a file and flushes the drive's cache. On macOS, Node.js does this with F_FULLFSYNC. */
  readonly flush: (fd: number, done: (error: Error | null) => void) => void;
}

const BUN_ON_MACOS =
  'Bun is not known to flush the drive on macOS, so a power failure may lose acknowledged writes: run replicas with Node.js';

export function durabilityOf({ platform, versions }: Runtime): Durability {
  const isNode = versions['deno'] === undefined && versions['bun'] === undefined;
  return {
    isDsyncEnough: platform === 'linux' && isNode,
    isLevelDbSyncEnough: platform !== 'darwin',
    warning: platform === 'darwin' && versions['bun'] !== undefined ? BUN_ON_MACOS : null,
    flush: fdatasync,
  };
}

export const DURABILITY = durabilityOf(process);

/**
 * Flushes the drive's cache after LevelDB's syncs, on platforms where those do not.
 *
 * Why safe: F_FULLFSYNC makes everything durable that was fsynced on the same device before it (fcntl(2)). So one flush
 *   of the database's directory covers its log files, tables and MANIFEST, whatever their current names are.
 */
export class DriveFlusher {
  private fd: number | null = null;

  constructor(
    private readonly directory: string,
    private readonly durability: Durability,
  ) {}

  /** Resolves once `synced` has resolved and the data that LevelDB synced is durable. */
  after(synced: Promise<void>): Promise<void> {
    return this.durability.isLevelDbSyncEnough ? synced : synced.then(() => this.flush());
  }

  /** Must not be called while a flush is in progress. The next flush reopens the directory. */
  close(): void {
    if (this.fd !== null) closeSync(this.fd);
    this.fd = null;
  }

  private flush(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.fd ??= openSync(this.directory, 'r');
      this.durability.flush(this.fd, (error) => (error ? reject(error) : resolve()));
    });
  }
}
