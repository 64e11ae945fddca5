/**
 * Sends the queries of a log's client. A query changes nothing, so it may be sent any number of times, and the first outcome
 * counts. It has no I/O, clock or timer.
 *
 * Rule C10: a query that a replica may be running goes to a second one only after half of its time, and to no third.
 * Why: a slow query silences its replica as a crash does. If it followed each failover, it would block them all.
 */
import type { ErrorCode } from '@kvd/protocol';
import type { ClientResponse } from '@kvd/protocol/machine';
import { CallQueue } from './call-queue.js';
import {
  type Exchange,
  type LogCall,
  type LogSenderHost,
  type QueryChannel,
  retryDelayMs,
} from './log-call.js';

/** With the commands, that is less than a replica takes from one connection. */
const IN_FLIGHT_MAX = 1_024;
const IN_FLIGHT_BYTES_MAX = 1024 * 1024;
/** The longest wait of rule C10. */
const HEDGE_MS_MAX = 10_000;

interface Attempt {
  readonly exchange: Exchange;
  readonly abandon: () => void;
  /** From when a second attempt may run beside this one. */
  readonly hedgeAtMs: number;
}

interface Query<Link> {
  readonly call: LogCall;
  /** Its attempt on each link. One at a replica that the client has left may only be slow. */
  readonly attempts: Map<Link, Attempt>;
  failures: number;
  retryAtMs: number;
}

export class QuerySender<Link extends QueryChannel> {
  readonly queue = new CallQueue(
    () => this.sent.keys(),
    (call) => this.onSettled(call),
  );
  private readonly sent = new Map<LogCall, Query<Link>>();
  private sentBytes = 0;
  /** Those that must be sent again. */
  private readonly unsent = new Set<Query<Link>>();

  constructor(
    private readonly host: LogSenderHost<Link>,
    private readonly options: { readonly inFlightMax: number; readonly inFlightBytesMax: number },
  ) {}

  get hasCalls(): boolean {
    return this.queue.length > 0 || this.sent.size > 0;
  }

  begin(call: LogCall): void {
    this.queue.push(call);
    this.host.wake();
  }

  pump(nowMs: number): void {
    const link = this.host.current;
    if (link?.isReady !== true) return;
    for (const query of this.unsent) if (this.mayRepeat(query, nowMs)) this.send(link, query, nowMs);
    for (let call; (call = this.queue.peek()) !== undefined && this.hasRoomFor(call);) {
      const query: Query<Link> = { call, attempts: new Map(), failures: 0, retryAtMs: 0 };
      this.queue.take();
      this.sent.set(call, query);
      this.sentBytes += call.size;
      this.send(link, query, nowMs);
    }
  }

  /** Ends the calls whose time is over, and retries. `obstacle` says what calls wait for. */
  tick(nowMs: number, obstacle: () => string): void {
    this.queue.expire(nowMs, 'KVD_TIMEOUT', obstacle);
    this.pump(nowMs);
  }

  /** Sends the queries in flight on the active link too, as soon as rule C10 allows. */
  resendAll(): void {
    for (const query of this.sent.values()) {
      query.retryAtMs = 0;
      this.unsent.add(query);
    }
    this.host.wake();
  }

  close(code: ErrorCode, reason: string): void {
    this.queue.giveUpAll(code, reason);
  }

  private mayRepeat({ attempts, retryAtMs }: Query<Link>, nowMs: number): boolean {
    const running = [...attempts].filter(([link, { exchange }]) => link.mayBeRunning?.(exchange));
    return (
      nowMs >= retryAtMs && running.length < 2 && running.every(([, { hedgeAtMs }]) => nowMs >= hedgeAtMs)
    );
  }

  private hasRoomFor({ size }: LogCall): boolean {
    const { inFlightMax, inFlightBytesMax } = this.options;
    return (
      this.sent.size === 0 ||
      (this.sent.size < Math.min(inFlightMax, IN_FLIGHT_MAX) &&
        this.sentBytes + size <= Math.min(inFlightBytesMax, IN_FLIGHT_BYTES_MAX))
    );
  }

  private onSettled(call: LogCall): void {
    const query = this.sent.get(call) as Query<Link>;
    this.sent.delete(call);
    this.unsent.delete(query);
    this.sentBytes -= call.size;
    for (const { abandon } of query.attempts.values()) abandon();
    if (this.queue.length > 0) this.host.wake();
  }

  private send(link: Link, query: Query<Link>, nowMs: number): void {
    const { call, attempts } = query;
    this.unsent.delete(query);
    if (attempts.has(link)) return;
    const onResponse = (response: ClientResponse, atMs: number): boolean => {
      if (response.type === 'outcomes') {
        this.host.onProgress(link, atMs);
        call.complete(response.outcomes[0] ?? new Uint8Array(0));
      } else if (response.type === 'error') {
        call.refusal = response.message;
        onLost(atMs + retryDelayMs(query.failures++, this.host.random()));
        this.host.onRefused(link, response.code);
      }
      return true;
    };
    const onLost = (retryAtMs: number): void => {
      attempts.delete(link);
      query.retryAtMs = retryAtMs;
      this.unsent.add(query);
    };
    const exchange = { pingsBefore: undefined, onResponse, onLost };
    const abandon = link.request({ type: 'query', name: call.id, args: call.bytes }, exchange, nowMs);
    attempts.set(link, {
      exchange,
      abandon,
      hedgeAtMs: nowMs + Math.min(HEDGE_MS_MAX, (call.deadlineMs - nowMs) / 2),
    });
  }
}
