/**
 * The state of one run of the `peers` benchmark, which compares kvd with other systems. All its measurements (parts/)
 * share it.
 */
import { messageOf } from '@kvd/store-protocol';
import { type Cluster, withCluster } from '../harness/cluster.js';
import type { Sandbox } from '../harness/sandbox.js';
import type { System } from '../harness/system.js';
import type { PeersOptions } from './options.js';
import { Results } from './results.js';

/** Something that was skipped or has failed. */
export interface Omission {
  readonly what: string;
  readonly reason: string;
}

export class Comparison {
  /** The selected systems that are installed. */
  systems: readonly System[] = [];
  readonly results = new Results();
  readonly skipped: Omission[] = [];
  readonly failures: Omission[] = [];

  constructor(
    readonly options: PeersOptions,
    readonly sandbox: Sandbox,
  ) {}

  skip(what: string, reason: string): void {
    this.skipped.push({ what, reason });
    console.error(`skipping ${what}: ${reason}`);
  }

  /** Runs a measurement on a new cluster. A failure is recorded, and does not stop the other measurements. */
  async onNewCluster(
    system: System,
    what: string,
    measure: (cluster: Cluster) => Promise<void>,
  ): Promise<void> {
    console.error(what);
    try {
      await withCluster(this.sandbox, system, measure);
    } catch (error) {
      // A closed sandbox means that the whole run was interrupted, so do not go on to the next measurement.
      if (this.sandbox.isClosed) throw error;
      this.failures.push({ what, reason: messageOf(error) });
      console.error(`failed: ${what}: ${messageOf(error)}`);
    }
  }
}
