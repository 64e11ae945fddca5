/**
 * Ends open watches whose auth token may no longer read the watched keys, because permissions changed or the token
 * expired. It also writes each permission change to the replica's log output, as the event `rights-changed`.
 *
 * Watches are authorized against this replica's own state, which may lag behind a revocation. That is acceptable,
 * because a replica that has no contact with a leader has no new events to deliver either.
 */
import { requiredPermissionsOfWatch, NO_TOKEN, type Refusal, type WatchRequest } from '@kvd/store-protocol';
import type { WatchSink } from '../api.js';
import type { AuthState, KvStateMachine } from '../ports.js';
import type { Trace } from '../log-events.js';
import type { WatchHub } from './watch-hub.js';

/** The interval between checks for tokens that have expired by the clock. */
const EXPIRY_CHECK_MS = 1_000;

export class WatchAuthorizer {
  /**
   * The tokens and permissions that the watches were last authorized against. The object is a different one after the
   * replica's state was replaced.
   */
  private lastAuthState: AuthState | null = null;
  /** The `version` that `lastAuthState` had then, to detect changes to the same object. */
  private version = 0;
  private wallMs = 0;
  private ticks = 0;
  private readonly expiryCheckTicks: number;

  constructor(
    private readonly state: Pick<KvStateMachine, 'authState' | 'refusalOf'>,
    private readonly watches: Pick<WatchHub, 'endWhere' | 'size'>,
    private readonly trace: Trace,
    tickMs: number,
  ) {
    this.expiryCheckTicks = Math.ceil(EXPIRY_CHECK_MS / tickMs);
  }

  /** Why the client behind `sink` may not watch the range, or null if it may. */
  refusalOf(sink: WatchSink, range: Pick<WatchRequest, 'from' | 'to'>): Refusal | null {
    return this.state.refusalOf(() => requiredPermissionsOfWatch(range), sink.token ?? NO_TOKEN, this.wallMs);
  }

  /** Called after log slots were applied, which may have changed permissions. */
  onApplied(): void {
    const { authState } = this.state;
    if (authState === this.lastAuthState && authState.version === this.version) return;
    this.lastAuthState = authState;
    this.version = authState.version;
    for (const { what, name, role, ...details } of authState.takeAuditEvents())
      this.trace.event('info', 'rights-changed', { what, name, ...(role !== '' && { role }), ...details });
    this.reauthorizeAll();
  }

  tick(wallMs: number): void {
    this.wallMs = wallMs;
    this.ticks += 1;
    if (this.ticks % this.expiryCheckTicks === 0) this.reauthorizeAll();
  }

  private reauthorizeAll(): void {
    if (this.watches.size === 0 || !this.state.authState.enabled) return;
    this.watches.endWhere((sink, range) => this.refusalOf(sink, range));
  }
}
