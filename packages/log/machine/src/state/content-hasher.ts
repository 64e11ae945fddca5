/** Asks the application's machine for the hash of its contents, which the replicas compare (S12). */
import { messageOf } from '@kvd/protocol/base';
import type { MachinePorts } from '../ports.js';
import type { MachineDriver } from './machine-driver.js';
import type { Head } from './metadata.js';

export class ContentHasher {
  private hasFailed = false;

  constructor(
    private readonly driver: MachineDriver,
    private readonly ports: Pick<MachinePorts, 'onWarning' | 'trace'>,
  ) {}

  /** The machine must be at `head`. Returns null if there is nothing to compare. */
  hash({ index, version, preparedVersion }: Head): string | null {
    // A machine with its own storage may have been migrated already, in an earlier process.
    if (version === 0 || preparedVersion > version) return null;
    try {
      const hash = this.driver.hash({ index, version });
      this.hasFailed = false;
      return hash;
    } catch (error) {
      // All replicas call it at the same index, and must not stop together for it.
      if (!this.hasFailed) this.ports.onWarning?.(`${messageOf(error)}; the state is not compared`);
      this.ports.trace.event('error', 'hash-failed', { error: messageOf(error) });
      this.hasFailed = true;
      return null;
    }
  }
}
