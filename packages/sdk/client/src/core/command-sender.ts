/**
 * Sends the commands of a log's client, so that each is applied at most once, and in order (docs/internals/LOG-CLIENTS.md).
 * It has no I/O, clock or timer, so the simulator runs it too.
 *
 * Calls are numbered in the client's session, and sent in batches on one link. After an error, the sender lets the batches in
 * flight end, and then sends all calls without an outcome again, from the first (go-back-N). Safety does not depend on that: the
 * log applies a call only if it has applied no later one (C1).
 */
import { type ErrorCode, Fifo } from '@kvd/protocol';
import {
  BATCH_CALL_BYTES_MAX,
  BATCH_CALLS_MAX,
  bytesOfCall,
  type ClientRequest,
  type ClientResponse,
  SESSION_WINDOW_CALLS,
  type SessionName,
} from '@kvd/protocol/machine';
import { CallQueue } from './call-queue.js';
import { type LogCall, type LogChannel, type LogSenderHost, retryDelayMs } from './log-call.js';

const MIB = 1024 * 1024;
/** Half of what a replica takes from one connection. */
const IN_FLIGHT_BYTES_MAX = 4 * MIB;
/** The replicas keep the results of the calls in flight, so there are fewer of those while results are large. */
const RESULT_BYTES_IN_FLIGHT = 64 * MIB;
/** The next batch acknowledges the results so far. If there is none for this long, an empty one does. */
export const ACKNOWLEDGE_MS = 1_000;

export interface CommandSenderOptions {
  readonly inFlightMax: number;
  readonly inFlightBytesMax: number;
  /** Returns 32 hex digits that nobody else can guess. */
  readonly newSessionKey: () => string;
}

/** A request in flight. One that opens a session, or only acknowledges, has no calls. */
export interface SentBatch {
  readonly calls: readonly LogCall[];
  /** How many of them have got their outcome. */
  answered: number;
  abandon: () => void;
}

export class CommandSender<Link extends LogChannel> {
  readonly queue = new CallQueue(
    () => this.numbered,
    (call) => this.onSettled(call),
  );
  readonly batches = new Set<SentBatch>();
  /** The calls that were sent, from the first that has not ended. */
  private readonly numbered = new Fifo<LogCall>();
  private numberedBytes = 0;
  /** Those of them that must be sent again. */
  private unsent = new Fifo<LogCall>();
  private session: SessionName | null = null;
  /** The session that is being opened, and why that was last refused. A retry has the same key, so that it opens no second one. */
  private opening: { readonly key: string; refusal: string } | null = null;
  private hasSessionEnded = false;
  private lastSequence = 0;
  /** The link of the batches in flight, and the last call on it. */
  private link: Link | null = null;
  private sentThrough = 0;
  private mustGoBack = false;
  private failures = 0;
  private retryAtMs = 0;
  private acknowledgeAtMs = Number.POSITIVE_INFINITY;
  /** The size of the largest recent result. Until there is one, the worst is assumed. */
  private resultBytes = MIB;

  constructor(
    private readonly host: LogSenderHost<Link>,
    private readonly options: CommandSenderOptions,
  ) {}

  get hasCalls(): boolean {
    return this.queue.length > 0 || this.numbered.length > 0;
  }

  /** True if tick() has nothing to do. */
  get isIdle(): boolean {
    return !this.hasCalls && this.batches.size === 0 && this.acknowledgeAtMs === Number.POSITIVE_INFINITY;
  }

  /** The client waits for no call up to this one. */
  acknowledged(): number {
    return (this.numbered.peek()?.sequence ?? this.lastSequence + 1) - 1;
  }

  begin(call: LogCall): void {
    this.queue.push(call);
    this.host.wake();
  }

  pump(nowMs: number): void {
    const link = this.host.current;
    if (this.batches.size > 0 && (this.mustGoBack || link !== this.link || this.session === null)) return;
    if (this.mustGoBack) this.goBack();
    if (link?.isReady !== true || nowMs < this.retryAtMs || !this.hasCalls) return;
    if (this.session === null) return this.openSession(link, nowMs);
    for (let calls; (calls = this.nextBatch()).length > 0;) this.submit(link, this.session, calls, nowMs);
  }

  /** Ends the calls whose time is over, and retries. `obstacle` says what calls wait for. */
  tick(nowMs: number, obstacle: () => string): void {
    this.queue.expire(nowMs, 'KVD_UNAVAILABLE', () => this.opening?.refusal || obstacle());
    this.pump(nowMs);
    if (nowMs < this.acknowledgeAtMs || this.hasCalls || this.batches.size > 0) return;
    this.acknowledgeAtMs = Number.POSITIVE_INFINITY;
    const link = this.host.current;
    if (link?.isReady === true && this.session !== null) this.submit(link, this.session, [], nowMs);
  }

  /** Stops waiting for the batches in flight, whose calls stay in doubt. The host has left their replica. */
  abandonBatches(): void {
    for (const batch of this.batches) batch.abandon();
    this.mustGoBack ||= this.batches.size > 0;
    this.batches.clear();
    this.retryAtMs = 0;
    this.host.wake();
  }

  /** Ends all calls, and then the session, without waiting for a response. */
  close(code: ErrorCode, reason: string, nowMs: number): void {
    this.queue.giveUpAll(code, reason);
    this.abandonBatches();
    this.acknowledgeAtMs = Number.POSITIVE_INFINITY;
    const { session } = this;
    this.session = null;
    const ignored = { onResponse: () => true, onLost: () => undefined };
    if (session !== null) this.host.current?.request({ type: 'close-session', ...session }, ignored, nowMs);
  }

  private onSettled({ size }: LogCall): void {
    this.numberedBytes -= size;
    while (this.numbered.peek()?.isSettled === true) this.numbered.shift();
  }

  /**
   * Rule C5: a call that may have had an effect never moves to another session.
   * Why the others may: their session has ended for good, so nothing of it can be applied after them.
   */
  private goBack(): void {
    if (this.hasSessionEnded) {
      const inDoubt = [...this.numbered].filter(({ attemptsInDoubt }) => attemptsInDoubt > 0);
      for (const call of inDoubt) call.giveUp('KVD_UNAVAILABLE', "the client's session has ended");
      this.session = null;
      this.hasSessionEnded = false;
    }
    this.unsent = new Fifo();
    for (const call of this.numbered) this.unsent.push(call);
    this.mustGoBack = false;
  }

  private nextBatch(): LogCall[] {
    const { inFlightMax, inFlightBytesMax } = this.options;
    const window = Math.min(inFlightMax, SESSION_WINDOW_CALLS, RESULT_BYTES_IN_FLIGHT / this.resultBytes);
    const bytesMax = Math.min(inFlightBytesMax, IN_FLIGHT_BYTES_MAX);
    const calls: LogCall[] = [];
    for (let bytes = 0; calls.length < BATCH_CALLS_MAX;) {
      const call = this.unsent.peek() ?? this.queue.peek();
      if (call === undefined) break;
      if (!call.isSettled) {
        bytes += bytesOfCall(call);
        if (bytes > BATCH_CALL_BYTES_MAX && calls.length > 0) break;
        if (call.sequence === 0) {
          const { length } = this.numbered;
          if (length > 0 && (length >= window || this.numberedBytes + call.size > bytesMax)) break;
          this.assignSequence(call);
        }
        calls.push(call);
      }
      if (this.unsent.length > 0) this.unsent.shift();
    }
    return calls;
  }

  private assignSequence(call: LogCall): void {
    this.queue.take();
    this.lastSequence += 1;
    call.sequence = this.lastSequence;
    this.numbered.push(call);
    this.numberedBytes += call.size;
  }

  /** The call that the next batch must follow: the last one in flight, unless that has ended. */
  predecessor(): number {
    return this.batches.size > 0 && this.sentThrough > this.acknowledged() ? this.sentThrough : 0;
  }

  private submit(link: Link, session: SessionName, calls: readonly LogCall[], nowMs: number): void {
    const request: ClientRequest = {
      type: 'submit',
      key: session.key,
      number: session.number,
      after: this.predecessor(),
      acknowledged: this.acknowledged(),
      isRetry: calls.some(({ attemptsInDoubt }) => attemptsInDoubt > 0),
      calls,
    };
    for (const call of calls) call.attemptsInDoubt += 1;
    this.sentThrough = calls.at(-1)?.sequence ?? 0;
    this.send(link, request, calls, nowMs);
  }

  private openSession(link: Link, nowMs: number): void {
    this.opening ??= { key: this.options.newSessionKey(), refusal: '' };
    this.send(link, { type: 'open-session', key: this.opening.key }, [], nowMs);
  }

  private send(link: Link, request: ClientRequest, calls: readonly LogCall[], nowMs: number): void {
    const batch: SentBatch = { calls, answered: 0, abandon: () => undefined };
    this.link = link;
    this.batches.add(batch);
    const onResponse = (response: ClientResponse, atMs: number): boolean => {
      if (response.type === 'error') this.onError(link, batch, response, atMs);
      else {
        this.failures = 0;
        this.host.onProgress(link, atMs);
        if (response.type === 'outcomes') this.onOutcomes(batch, response.outcomes, atMs);
        else if (response.type === 'session' && request.type === 'open-session') {
          this.session = { key: request.key, number: response.number };
          this.opening = null;
        }
        if (batch.answered < calls.length) return false;
        this.batches.delete(batch);
      }
      this.host.wake();
      return true;
    };
    batch.abandon = link.request(request, { onResponse, onLost: () => this.abandonBatches() }, nowMs);
  }

  private onOutcomes(batch: SentBatch, outcomes: readonly Uint8Array[], nowMs: number): void {
    if (outcomes.length === 0) return;
    let largest = this.resultBytes / 4;
    for (const outcome of outcomes) {
      largest = Math.max(largest, outcome.length);
      batch.calls[batch.answered]?.complete(outcome);
      batch.answered += 1;
    }
    this.resultBytes = largest;
    this.acknowledgeAtMs = nowMs + ACKNOWLEDGE_MS;
  }

  private onError(link: Link, batch: SentBatch, error: ClientResponse<'error'>, nowMs: number): void {
    const { code, message, outcome } = error;
    this.batches.delete(batch);
    for (const call of batch.calls.slice(batch.answered)) {
      if (outcome === 'not-done') call.attemptsInDoubt -= 1;
      call.refusal = message;
    }
    if (this.opening !== null) this.opening.refusal = message;
    const isSessionRefused = code === 'KVD_OVERLOADED' && this.opening !== null;
    if (code === 'KVD_SESSION_EXPIRED') this.hasSessionEnded = true;
    else if (code === 'KVD_LEVEL_TOO_LOW' || isSessionRefused) this.queue.giveUpAll(code, message);
    else if (!this.mustGoBack) this.retryAtMs = nowMs + retryDelayMs(this.failures++, this.host.random());
    this.mustGoBack = true;
    this.host.onRefused(link, code);
  }
}
