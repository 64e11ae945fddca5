/**
 * Logs changes of rights, and ends watches whose token has lost its right: when rights change, and when the
 * token ends. Each watch is judged by the state of this replica, which may be behind. A replica that hears no
 * leader has nothing new to tell either.
 */
import { needsOfWatch, NO_TOKEN, type Refusal, type WatchRequest } from '@kvd/protocol';
import type { WatchSink } from '../api.js';
import type { Rights, StateMachine, Trace } from '../ports.js';
import type { WatchHub } from './watch-hub.js';

/** How often it looks whether a token has ended by the clock. */
const LOOK_MS = 1_000;

export class WatchRights {
  /** The tokens that the watches were judged by. A state that was replaced has others. */
  private judged: Rights | null = null;
  private version = 0;
  private wallMs = 0;
  private ticks = 0;
  private readonly lookTicks: number;

  constructor(
    private readonly state: Pick<StateMachine, 'rights' | 'refusalOf'>,
    private readonly watches: Pick<WatchHub, 'endWhere' | 'size'>,
    private readonly trace: Trace,
    tickMs: number,
  ) {
    this.lookTicks = Math.ceil(LOOK_MS / tickMs);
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
    this.judgeAll();
  }

  tick(wallMs: number): void {
    this.wallMs = wallMs;
    this.ticks += 1;
    if (this.ticks % this.lookTicks === 0) this.judgeAll();
  }

  private judgeAll(): void {
    if (this.watches.size === 0 || !this.state.rights.enabled) return;
    this.watches.endWhere((sink, range) => this.refusalOf(sink, range));
  }
}
