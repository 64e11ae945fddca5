/**
 * Notices a durableIndex() that does not advance. The commands after it would be applied again at every start.
 *
 * Rule: a machine that reports an index after which it has accepted a command is restored from a snapshot.
 * Why not refused: a correct machine reports the same, if its storage was deleted or a power failure has taken all those
 *   commands. A restore is right in both cases. Nor can the log ask twice, because durableIndex() may open the storage.
 * Persists: a file `changed-after-INDEX`, without a sync. A correct machine does not depend on it.
 */
import type { MachinePorts } from '../ports.js';
import type { MachineDriver } from './machine-driver.js';

const PREFIX = 'changed-after-';

export class StuckIndexDetector {
  private reportedIndex = 0;
  /** The indexes for which this process has found or created a file. */
  private readonly marked = new Set<number>();

  constructor(
    private readonly driver: MachineDriver,
    private readonly ports: Pick<MachinePorts, 'files' | 'onWarning'>,
  ) {}

  /** Called after durableIndex(). Returns true if its result is in doubt. */
  async check(): Promise<boolean> {
    const { driver, ports } = this;
    if (!driver.hasOwnStorage || driver.isRestoring) return false;
    this.reportedIndex = driver.index;
    for (const name of await ports.files.list()) {
      if (!name.startsWith(PREFIX)) continue;
      const index = Number(name.slice(PREFIX.length));
      // Storage that is deleted returns to index 0, and then lacks the initial state too.
      if (index === driver.index || index === 0) this.marked.add(index);
      else await ports.files.remove(name);
    }
    if (!this.marked.has(driver.index)) return false;
    ports.onWarning?.(
      `durableIndex() is ${driver.index}, although the machine has accepted later commands, so it is rebuilt from a snapshot. Unless its storage has lost them, make it store the index together with each command's changes`,
    );
    return true;
  }

  /** `changedIndex` is the last command that may have changed the machine. */
  onApplied(changedIndex: number): void {
    const { hasOwnStorage, baseIndex } = this.driver;
    if (!hasOwnStorage || changedIndex <= baseIndex || this.marked.has(baseIndex)) return;
    // A machine whose restore() does not store the index either goes on reporting the earlier one.
    for (const index of [this.reportedIndex, baseIndex]) {
      if (this.marked.has(index)) continue;
      this.marked.add(index);
      const file = this.ports.files.openUnsynced(PREFIX + index);
      file.append(Buffer.from('\n'));
      file.close();
    }
  }
}
