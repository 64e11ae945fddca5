/** Runs the load in lanes. Each lane runs one operation after the other. The lanes share the connections. */
import type { KvdClient } from '@kvd/client';
import { setImmediate } from 'node:timers/promises';
import type { Meter } from './meter.js';
import type { Operations } from './operations.js';
import type { Pacer } from './pacer.js';
import type { Asked } from './workloads.js';

export interface Load {
  readonly clients: readonly KvdClient[];
  readonly lanes: number;
  readonly pacer: Pacer;
  readonly next: () => Asked;
  readonly operations: Operations;
  readonly meter: Meter;
}

/** Lanes that run. */
export interface Lanes {
  /** Resolves when the pacer starts no more operations and all have ended. */
  readonly ended: Promise<unknown>;
  /** The number of lanes that run an operation or wait for its start. */
  running(): number;
}

export function startLanes(load: Load): Lanes {
  const { clients } = load;
  let running = load.lanes;
  const lanes = Array.from({ length: load.lanes }, async (_, index) => {
    const client = clients[index % clients.length];
    if (client !== undefined) await lane(load, client);
    running--;
  });
  return { ended: Promise.all(lanes), running: () => running };
}

async function lane({ pacer, next, operations, meter }: Load, client: KvdClient): Promise<void> {
  for (;;) {
    const given = pacer.take();
    const startMs = given instanceof Promise ? await given : given;
    if (startMs === null) return;
    const kind = next();
    try {
      const result = await operations[kind](client, startMs);
      meter.succeeded(kind, startMs, performance.now(), result !== undefined);
    } catch (error) {
      meter.failed(kind, startMs, error);
      // The client may refuse an operation at once, without sending it. Other work must get a turn.
      await setImmediate();
    }
  }
}
