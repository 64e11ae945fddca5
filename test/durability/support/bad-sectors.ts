/**
 * Makes parts of files unreadable for the processes that a test starts. The library bad-sectors.c is preloaded into
 * them and fails as Linux does: EIO for a read, SIGBUS if the file is memory-mapped.
 */
import { spawnSync } from 'node:child_process';
import { appendFileSync, linkSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';

const SOURCE = fileURLToPath(new URL('bad-sectors.c', import.meta.url));

/** Why tests with bad sectors cannot run on this machine; false if they can. */
export const noBadSectors: string | false =
  process.platform !== 'linux'
    ? 'bad sectors are only made on Linux'
    : spawnSync('cc', ['--version']).status !== 0 && 'there is no C compiler';

export class BadSectors {
  /** Environment for the processes that are to see the bad sectors. */
  readonly env: Readonly<Record<'LD_PRELOAD' | 'BAD_SECTORS' | 'NO_THREADS', string>>;
  readonly #place: string;
  #count = 0;

  constructor(t: Test) {
    this.#place = mkdtempSync(join(tmpdir(), 'kvd-bad-sectors-'));
    t.teardown(() => rmSync(this.#place, { recursive: true, force: true }));
    const library = join(this.#place, 'bad-sectors.so');
    const argv = ['-shared', '-fPIC', '-o', library, SOURCE, '-ldl', '-lpthread'];
    const { status, stderr } = spawnSync('cc', argv, { encoding: 'utf8' });
    if (status !== 0) throw new Error(`bad-sectors.c does not compile: ${stderr}`);
    this.env = {
      LD_PRELOAD: library,
      BAD_SECTORS: join(this.#place, 'list'),
      NO_THREADS: join(this.#place, 'no-threads'),
    };
    writeFileSync(this.env.BAD_SECTORS, '');
  }

  /** Makes the page of `file` that holds byte `offset` unreadable, also after the file is renamed. */
  spoil(file: string, offset = 0): void {
    // The hard link prevents the inode number from being reused for another file.
    this.#count += 1;
    linkSync(file, join(this.#place, `${this.#count}`));
    appendFileSync(this.env.BAD_SECTORS, `${statSync(file).ino} ${offset}\n`);
  }

  /** Makes thread creation fail for LevelDB, until the file $NO_THREADS is removed. */
  takeThreads(): void {
    writeFileSync(this.env.NO_THREADS, '');
  }

  /** Makes all pages readable again. */
  heal(): void {
    writeFileSync(this.env.BAD_SECTORS, '');
  }
}
