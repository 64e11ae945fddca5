/**
 * Watch authorization: logs permission changes, and ends watches whose token has lost its permission, either because
 * permissions changed or because the token expired. Each watch is authorized against this replica's state, which may
 * lag. But a replica that has no contact with a leader has no new events to deliver either.
 */
import { needsOfWatch, NO_TOKEN, type Refusal, type WatchRequest } from '@kvd/protocol';
import type { WatchSink } from '../api.js';
import type { Rights, StateMachine, Trace } from '../ports.js';
import type { WatchHub } from './watch-hub.js';

/** The interval between checks for tokens that have expired by the clock. */
const EXPIRY_CHECK_MS = 1_000;

export class WatchRights {
  /** The authentication state that the watches were last authorized against. A replaced state has a different one. */
  private judged: Rights | null = null;
  private version = 0;
  private wallMs = 0;
  private ticks = 0;
  private readonly expiryCheckTicks: number;

  constructor(
    private readonly state: Pick<StateMachine, 'rights' | 'refusalOf'>,
    private readonly watches: Pick<WatchHub, 'endWhere' | 'size'>,
    private readonly trace: Trace,
    tickMs: number,
  ) {
    this.expiryCheckTicks = Math.ceil(EXPIRY_CHECK_MS / tickMs);
  }

  refusalOf(sink: WatchSink, range: Pick<WatchRequest, 'from' | 'to'>): Refusal | null {
    return this.state.refusalOf(() => needsOfWatch(range), sink.token ?? NO_TOKEN, this.wallMs);
  }

  /** Slots were applied. */
  onApplied(): void {
    const { rights } = this.state;
    if (rights === this.judged && rights.version === this.version) return;
    this.judged = rights;
    this.version = rights.version;
    for (const { what, name, role, ...more } of rights.takeNews())
      this.trace.event('info', 'rights-changed', { what, name, ...(role !== '' && { role }), ...more });
    this.reauthorizeAll();
  }

  tick(wallMs: number): void {
    this.wallMs = wallMs;
    this.ticks += 1;
    if (this.ticks % this.expiryCheckTicks === 0) this.reauthorizeAll();
  }

  private reauthorizeAll(): void {
    if (this.watches.size === 0 || !this.state.rights.enabled) return;
    this.watches.endWhere((sink, range) => this.refusalOf(sink, range));
  }
}
