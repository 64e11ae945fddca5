/** Adds the replica's id to each trace event. */
import type { ReplicaId } from '@kvd/paxos';
import type { LogEvent } from './log-events.js';
import type { Trace } from './ports.js';

export class Tracer<Event extends string = LogEvent> {
  constructor(
    private readonly trace: Trace<Event>,
    private readonly replica: ReplicaId,
  ) {}

  event(
    level: 'debug' | 'info' | 'warn' | 'error',
    name: Event,
    fields: Readonly<Record<string, unknown>> = {},
  ): void {
    this.trace.event(level, name, { replica: this.replica, ...fields });
  }
}
