/**
 * Serves reads from this replica's state machine. The caller (store-server.ts) has already checked permissions and
 * waited until the state is recent enough. Cheap reads are answered at once. "Long" reads (scans, history, journals,
 * and gets at a past revision) are asynchronous, and only a few run at a time.
 */
import type { Slot } from '@kvd/paxos';
import {
  errorResponse,
  type JobsRequest,
  KvdError,
  type MembersRequest,
  type MutateRequest,
  type Request,
  type Response,
  type ScanRequest,
} from '@kvd/store-protocol';
import type { ExpiryBarrier } from '../expiry/expiry-barrier.js';
import { ExpiryUndecidedError } from '../expiry/expiry-time.js';
import type { ClockReading, KvStateMachine } from '../ports.js';
import type { FairScheduler } from '../flow-control/fair-scheduler.js';
import type { KvRequest } from './kv-request.js';
import { ConcurrencyLimiter } from '../flow-control/concurrency-limiter.js';
import { RevisionsBySlot } from './revisions-by-slot.js';

/** The requests that can be served from the state alone. */
export type StateRequest = Exclude<
  Request,
  MutateRequest | MembersRequest | JobsRequest | { type: 'cluster-version' | 'erasures' | 'erased-keys' }
>;
type LongRequest = Extract<
  StateRequest,
  { type: 'get' | 'scan' | 'journal' | 'journals' | 'history' | 'history-back' | 'revision-at' }
>;

/** A placeholder response that accompanies an error. */
const NO_RESPONSE = errorResponse('KVD_STORAGE', '');

/** The concurrency limit for reads of many keys and for historical reads. */
const LONG_READS_MAX = 8;
/** The same limit for the clients of one auth token, while other tokens are active. */
const LONG_READS_PER_TOKEN_MAX = 2;

/** Clients ask for the current revision, as for a snapshot, with a get of the lowest key. */
const asksForRevision = (key: Uint8Array): boolean => key.length === 1 && key[0] === 0;

export interface StateReaderHandler {
  /** Can the state be read, and has it applied the slot? */
  isReadable(slot: Slot): boolean;
  /** Retries a request elsewhere or later, because the state was replaced while the request waited. */
  retry(pending: KvRequest, reason: string): void;
  onFailure(error: Error): void;
  readonly expiry: Pick<ExpiryBarrier, 'timeOf' | 'timeOfPage' | 'mayBeginSnapshot' | 'onPage' | 'wait'>;
}

export class StateReader {
  private readonly revisions = new RevisionsBySlot();
  private readonly longReads = new ConcurrencyLimiter(LONG_READS_MAX, () =>
    this.scheduler.isActive ? LONG_READS_PER_TOKEN_MAX : LONG_READS_MAX,
  );

  constructor(
    private readonly state: KvStateMachine,
    private readonly handler: StateReaderHandler,
    private readonly scheduler: FairScheduler,
  ) {}

  onApplied(slot: Slot): void {
    this.revisions.onApplied(slot, this.state.revision);
  }

  /**
   * @param slot the last slot that had to be applied for this request: everything acknowledged before the request
   *   arrived is at or below it, and everything that arrived later is above it
   * @throws Error the state could not be read; see fail()
   */
  read(pending: KvRequest, request: StateRequest, slot: Slot, now: ClockReading): void {
    const { state } = this;
    switch (request.type) {
      case 'get': {
        // Revision 0 means the current value.
        if (request.revision !== 0) return this.readLong(pending, request, slot, now);
        const { expiry } = this.handler;
        if (asksForRevision(request.key) && !expiry.mayBeginSnapshot(pending)) return expiry.wait(pending);
        const entry = state.get(request.key, () => expiry.timeOf(pending));
        this.scheduler.onRead(pending.token, entry?.value.length ?? 0);
        return pending.reply({ type: 'entry', entry, revision: state.revision });
      }
      case 'leases':
        return pending.reply(state.leases(request));
      case 'queues':
        return pending.reply(state.queues(request, pending.token, now.wallMs));
      case 'auth':
        return pending.reply({
          type: 'auth',
          report: state.authReport(pending.token, now.wallMs, request.list),
        });
      // Asks only for the current revision, at which a watch will start. The response is a get's, without an entry.
      case 'now': {
        const revision = this.revisions.after(slot) ?? state.revision;
        return pending.reply({ type: 'entry', entry: null, revision });
      }
      default:
        this.readLong(pending, request, slot, now);
    }
  }

  private readLong(pending: KvRequest, request: LongRequest, slot: Slot, now: ClockReading): void {
    this.longReads.run(pending, (release) => {
      const reply = (error: Error | null, response: Response): void => {
        release();
        if (error) this.fail(pending, error);
        else pending.reply(response);
      };
      if (this.handler.isReadable(slot)) {
        this.queryState(pending, request, now, reply);
        return;
      }
      release();
      this.handler.retry(pending, 'the state of this replica was replaced');
    });
  }

  private queryState(
    pending: KvRequest,
    request: LongRequest,
    now: ClockReading,
    reply: (error: Error | null, response: Response) => void,
  ): void {
    const { state } = this;
    try {
      switch (request.type) {
        case 'get':
          return state.getAt(request, (error, entry) =>
            reply(error, { type: 'entry', entry, revision: request.revision }),
          );
        case 'scan':
          return this.scan(pending, request, reply);
        case 'journal':
          return state.journal(request, reply);
        case 'journals':
          return state.journals(request, reply);
        case 'history':
          return state.history({ ...request, previous: true }, reply);
        case 'history-back':
          return state.historyBack(request, reply);
        case 'revision-at':
          return state.revisionAt(request, now, reply);
      }
    } catch (error) {
      reply(error as Error, NO_RESPONSE);
    }
  }

  private scan(
    pending: KvRequest,
    request: ScanRequest,
    reply: (error: Error | null, response: Response) => void,
  ): void {
    const { expiry } = this.handler;
    const mayHaveMorePages = request.revision !== 0 || expiry.mayBeginSnapshot(pending, request);
    this.state.scan(
      request,
      (error, page) => {
        if (error !== null || page.next === null) return reply(error, page);
        if (!mayHaveMorePages) return reply(new ExpiryUndecidedError(), NO_RESPONSE);
        expiry.onPage(pending, request, page);
        reply(null, page);
      },
      () => expiry.timeOfPage(pending, request),
    );
  }

  /** Ends a request for which the state could not be read, unless it only has to wait for a key to expire. */
  fail(pending: KvRequest, error: Error): void {
    if (error instanceof ExpiryUndecidedError && !pending.isStaleRead)
      return this.handler.expiry.wait(pending);
    // The request itself is at fault. Any other error means that the state failed.
    if (error instanceof KvdError && error.code !== 'KVD_STORAGE') {
      pending.fail(error.code, error.message);
      return;
    }
    pending.fail('KVD_STORAGE', `this replica could not read its state: ${error.message}`);
    this.handler.onFailure(error);
  }
}
