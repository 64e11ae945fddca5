/**
 * What makes a write durable on this operating system and JavaScript runtime (docs/INSTALL.md, "Platforms and
 * runtimes"). Linux with Node.js needs no extra calls; every other combination pays for an explicit flush.
 */
import { closeSync, fdatasync, openSync } from 'node:fs';

export interface Runtime {
  readonly platform: NodeJS.Platform;
  /** As `process.versions`. Deno and Bun claim a version of Node.js, and add their own. */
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
  /** Why even `flush` may not be durable here; null: it is. */
  readonly warning: string | null;
  /** Syncs a file and flushes the drive's cache. On macOS, Node.js does this with F_FULLFSYNC. */
  readonly flush: (fd: number, done: (error: Error | null) => void) => void;
}

const BUN_ON_MACOS =
  'Bun is not known to flush the drive on macOS, so a power cut may lose acknowledged writes: run replicas with Node.js';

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
 * Completes LevelDB's syncs where they stop at the drive's cache.
 *
 * Why safe: F_FULLFSYNC makes everything durable that was fsynced on the same device before it (fcntl(2)). So one
 *   flush of the database's directory covers its log files, tables and MANIFEST, whatever their names are by now.
 */
export class DriveFlusher {
  private fd: number | null = null;

  constructor(
    private readonly directory: string,
    private readonly durability: Durability,
  ) {}

  /** Resolves when `synced` has, and what LevelDB has synced is durable. */
  after(synced: Promise<void>): Promise<void> {
    return this.durability.isLevelDbSyncEnough ? synced : synced.then(() => this.flush());
  }

  /** No flush may be in progress. The next one opens the directory again. */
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
