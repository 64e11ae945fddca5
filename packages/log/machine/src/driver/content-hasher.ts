/** Asks the application's machine for the hash of its contents, which the replicas compare (S12). */
import type { ContentHash } from '@kvd/log-core';
import { messageOf } from '@kvd/protocol';
import type { MachinePorts } from '../ports.js';
import type { MachineDriver, PreparedPosition } from './machine-driver.js';

export class ContentHasher {
  private hasFailed = false;

  constructor(
    private readonly driver: MachineDriver,
    private readonly ports: Pick<MachinePorts, 'onWarning' | 'trace'>,
  ) {}

  /** The machine must be at that position. */
  hash({ index, version, preparedVersion }: PreparedPosition, isLatestSlot: boolean): ContentHash {
    // In an earlier process, a later slot may have migrated a machine with its own storage.
    if (preparedVersion > version && !isLatestSlot) return { type: 'unavailable' };
    try {
      const hex = this.driver.hash({ index, version });
      this.hasFailed = false;
      return hex === null ? { type: 'none' } : { type: 'computed', hex };
    } catch (error) {
      // All replicas call it at the same index, and must not stop together for it.
      if (!this.hasFailed) {
        this.ports.onWarning?.(`${messageOf(error)}; the state is not compared`);
        this.ports.trace.event('error', 'hash-failed', { error: messageOf(error) });
      }
      this.hasFailed = true;
      return { type: 'unavailable' };
    }
  }
}
