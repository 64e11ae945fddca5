/**
 * Verifies the checksum of every block in a LevelDB's tables (LevelDB's doc/table_format.md). LevelDB does not do so
 * when it reads, so after a single flipped bit it may silently miss an existing key.
 *
 * The check must run before the database is opened. LevelDB may start compacting immediately, and would then write the
 * content of a corrupt block to a new table with a valid checksum.
 *
 * Tables are immutable, so the check can also run while another process has the database open.
 */
import { closeSync, openSync } from 'node:fs';
import { basename, join } from 'node:path';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { damaged, StoreError } from '../errors.js';
import { withReadRetries } from '../read-retry.js';
import { liveTables } from './level-manifest.js';
import { blockHandlesIn, TableFile } from './table-file.js';

/**
 * Checks all tables of the database in `directory`. After each table it pauses for `pauseFactor` times as long as that
 * table took to check. `onTable` is called before each table.
 * @throws StoreError damaged, or a file system error
 */
export async function checkTables(
  directory: string,
  pauseFactor = 0,
  onTable: (name: string) => void = () => undefined,
): Promise<void> {
  for (const name of liveTables(directory)) {
    const startMs = performance.now();
    onTable(name);
    try {
      checkTable(join(directory, name));
    } catch (error) {
      // A process that has the database open may have compacted the table away.
      if (liveTables(directory).has(name)) throw withTableName(error, `${basename(directory)}/${name}`);
    }
    // Yield to the event loop, so that timers can fire.
    await (pauseFactor === 0 ? setImmediate() : setTimeout(pauseFactor * (performance.now() - startMs)));
  }
}

/** @throws StoreError damaged, or a file system error */
export function checkTable(path: string): void {
  // 'it' is the subject of the error message ("it cannot be read"). `withTableName()` prepends the table's name.
  const file = withReadRetries('it', () => openSync(path, 'r'));
  try {
    const table = new TableFile(file);
    const { metaIndex, index } = table.footer();
    // Reading a block verifies its checksum. The index block lists the data blocks.
    for (const handle of blockHandlesIn(table.block(index))) table.block(handle);
    // The metaindex block lists all other blocks. In kvd's tables, that is only the Bloom filter.
    for (const handle of blockHandlesIn(table.block(metaIndex))) table.block(handle);
  } finally {
    closeSync(file);
  }
}

function withTableName(error: unknown, table: string): unknown {
  const isDamage = error instanceof StoreError && error.kind === 'damaged';
  return isDamage ? damaged(`${table}: ${error.message}`) : error;
}
