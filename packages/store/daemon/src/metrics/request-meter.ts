/**
 * Counts and times the requests to a replica, by type and result, for the histogram `kvd_request_seconds`. RequestMeter
 * wraps the replica: it notes when each request arrives, and intercepts the response on its way to the client's
 * ReplySink (the object that receives the responses for one connection). This is the hot path, so it stores only two
 * numbers per request and allocates no object.
 */
import { performance } from 'node:perf_hooks';
import { NO_TOKEN, type Request, type Response, type TokenId } from '@kvd/store-protocol';
import type { ReplicaApi, ReplySink } from '@kvd/store-service';
import { Histogram, type Metric, type Sample } from '@kvd/host';

/** The values of the label `type`: the request types of the client protocol. `mutate` is any write. */
const TYPES = [
  'mutate',
  'get',
  'scan',
  'leases',
  'journal',
  'journals',
  'jobs',
  'history',
  'history-back',
  'members',
  'auth',
  'now',
  'revision-at',
  'cluster-version',
  'erasures',
  'queues',
  'erased-keys',
] as const satisfies Request['type'][];
/** The values of the label `result`. `refused` means that the request definitely had no effect. */
const RESULTS = ['ok', 'refused', 'unknown'] as const;
const OK_INDEX = RESULTS.indexOf('ok');
const REFUSED_INDEX = RESULTS.indexOf('refused');
const UNKNOWN_INDEX = RESULTS.indexOf('unknown');
/** Upper bounds of the buckets, in seconds. */
const BOUNDS_SECONDS = [
  0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1, 2, 4, 8, 16,
] as const;
const TYPE_COUNT = TYPES.length;
/** The minimum size of the table of one client's in-flight requests. */
const CAPACITY_MIN = 16;
const CAPACITY_MAX = 16_384;

const NAME = 'kvd_request_seconds';
const HELP = 'Latency of client requests on this replica, from arrival to response';

type LabelName = 'type' | 'result';

/** The histogram for one combination of type and result. */
interface Series {
  readonly labels: Readonly<Record<LabelName, string>>;
  readonly histogram: Histogram;
}

/** Counts of answered requests since the start. */
export interface RequestCounts {
  readonly writes: number;
  /** Reads of single keys and of ranges. */
  readonly reads: number;
  /** The writes and reads that were rejected or whose outcome is unknown. */
  readonly failed: number;
  readonly boundsMs: readonly number[];
  /**
   * The latency histogram, not cumulative: for each bound, the requests that took at most that long but longer than the
   * previous bound. The last element counts those above all bounds.
   */
  readonly times: readonly number[];
}

class RequestHistogram implements Metric {
  readonly name = NAME;
  readonly help = HELP;
  readonly type = 'histogram';
  readonly labelNames: readonly LabelName[] = ['type', 'result'];
  readonly #series: readonly Series[] = TYPES.flatMap((type) =>
    RESULTS.map((result) => ({
      labels: { type, result },
      histogram: new Histogram(NAME, HELP, BOUNDS_SECONDS),
    })),
  );

  /** How many requests of these types and results were recorded in each bucket. */
  bucketCounts(types: readonly string[] = TYPES, results: readonly string[] = RESULTS): number[] {
    const series = this.#series.filter(
      ({ labels }) => types.includes(labels.type) && results.includes(labels.result),
    );
    return Array.from({ length: BOUNDS_SECONDS.length + 1 }, (_, i) =>
      sumOf(series.map(({ histogram }) => histogram.counts[i] ?? 0)),
    );
  }

  /** `type` and `result` are indexes into TYPES and RESULTS. */
  record(type: number, result: number, seconds: number): void {
    this.#series[type * RESULTS.length + result]?.histogram.observe(seconds);
  }

  samples(): Sample[] {
    return this.#series.flatMap(({ labels: seriesLabels, histogram }) =>
      histogram.samples().map((sample) => ({ ...sample, seriesLabels })),
    );
  }
}

function sumOf(counts: readonly number[]): number {
  return counts.reduce((sum, count) => sum + count, 0);
}

export class RequestMeter implements Pick<ReplicaApi, 'request' | 'dropRequests'> {
  readonly histogram = new RequestHistogram();
  readonly #replica: Pick<ReplicaApi, 'request' | 'dropRequests'>;
  readonly #clock = new CachedClock();
  readonly #sinks = new WeakMap<ReplySink, TimedSink>();

  constructor(replica: Pick<ReplicaApi, 'request' | 'dropRequests'>) {
    this.#replica = replica;
  }

  /** How many requests have been answered. */
  get completedCount(): number {
    return sumOf(this.histogram.bucketCounts());
  }

  /** The number of writes that were answered with an unknown outcome. */
  get unknownOutcomeCount(): number {
    return sumOf(this.histogram.bucketCounts(['mutate'], ['unknown']));
  }

  get counts(): RequestCounts {
    const { histogram } = this;
    return {
      writes: sumOf(histogram.bucketCounts(['mutate'])),
      reads: sumOf(histogram.bucketCounts(['get', 'scan'])),
      failed: sumOf(histogram.bucketCounts(['mutate', 'get', 'scan'], ['refused', 'unknown'])),
      boundsMs: BOUNDS_SECONDS.map((seconds) => seconds * 1e3),
      times: histogram.bucketCounts(['mutate', 'get', 'scan']),
    };
  }

  request(sink: ReplySink, requestId: number, request: Request): void {
    let timedSink = this.#sinks.get(sink);
    if (timedSink === undefined) {
      timedSink = new TimedSink(sink, this.histogram, this.#clock);
      this.#sinks.set(sink, timedSink);
    }
    timedSink.begin(requestId, TYPES.indexOf(request.type));
    this.#replica.request(timedSink, requestId, request);
  }

  /** Abandons one request of a client, or all of its requests if `requestId` is omitted. They are not counted. */
  dropRequests(sink: ReplySink, requestId?: number): void {
    const timedSink = this.#sinks.get(sink);
    if (timedSink === undefined) return;
    if (requestId === undefined) this.#sinks.delete(sink);
    else timedSink.forget(requestId);
    this.#replica.dropRequests(timedSink, requestId);
  }
}

/** Reads the time only once per turn of the event loop, because one WebSocket frame carries many requests. */
class CachedClock {
  /** The cached time in microseconds, or 0 if the clock has to be read again. */
  #nowMicros = 0;
  readonly #invalidate = (): void => {
    this.#nowMicros = 0;
  };

  microseconds(): number {
    if (this.#nowMicros === 0) {
      this.#nowMicros = Math.floor(performance.now() * 1_000);
      queueMicrotask(this.#invalidate);
    }
    return this.#nowMicros;
  }
}

/**
 * Wraps one client's ReplySink to time its requests. Two parallel arrays, whose length is a power of two, form a table
 * of the requests in flight. Request ids are consecutive, so the low bits of an id serve as its index.
 */
class TimedSink implements ReplySink {
  readonly #sink: ReplySink;
  readonly #histogram: RequestHistogram;
  readonly #clock: CachedClock;
  /** The request id + 1 at each index, or 0 if the entry is free. */
  #idsPlusOne = new Float64Array(CAPACITY_MIN);
  /** Two values packed into each number: (arrival time in microseconds) * TYPE_COUNT + (index into TYPES). */
  #packedStarts = new Float64Array(CAPACITY_MIN);

  constructor(sink: ReplySink, histogram: RequestHistogram, clock: CachedClock) {
    this.#sink = sink;
    this.#histogram = histogram;
    this.#clock = clock;
  }

  get token(): TokenId {
    return this.#sink.token ?? NO_TOKEN;
  }

  begin(requestId: number, typeIndex: number): void {
    if (this.#idsPlusOne[this.#indexOf(requestId)] !== 0) this.#grow(requestId);
    this.#set(requestId, this.#clock.microseconds() * TYPE_COUNT + typeIndex);
  }

  forget(requestId: number): void {
    const index = this.#indexOf(requestId);
    if (this.#idsPlusOne[index] === requestId + 1) this.#idsPlusOne[index] = 0;
  }

  reply(requestId: number, response: Response): void {
    const index = this.#indexOf(requestId);
    if (this.#idsPlusOne[index] === requestId + 1) {
      this.#idsPlusOne[index] = 0;
      const packedStart = this.#packedStarts[index] ?? 0;
      const typeIndex = packedStart % TYPE_COUNT;
      const arrivalMicros = (packedStart - typeIndex) / TYPE_COUNT;
      const seconds = (this.#clock.microseconds() - arrivalMicros) / 1e6;
      this.#histogram.record(typeIndex, resultOf(response), seconds);
    }
    this.#sink.reply(requestId, response);
  }

  /** The request's position in the table: its id modulo the table's length. */
  #indexOf(requestId: number): number {
    return requestId & (this.#idsPlusOne.length - 1);
  }

  #set(requestId: number, packedStart: number): void {
    const index = this.#indexOf(requestId);
    this.#idsPlusOne[index] = requestId + 1;
    this.#packedStarts[index] = packedStart;
  }

  /**
   * Doubles the table until the entry for `requestId` is free. At the maximum size, an older request goes untimed
   * instead.
   */
  #grow(requestId: number): void {
    while (this.#idsPlusOne.length < CAPACITY_MAX && this.#idsPlusOne[this.#indexOf(requestId)] !== 0) {
      const oldIds = this.#idsPlusOne;
      const oldPackedStarts = this.#packedStarts;
      this.#idsPlusOne = new Float64Array(oldIds.length * 2);
      this.#packedStarts = new Float64Array(oldIds.length * 2);
      for (const [index, idPlusOne] of oldIds.entries())
        if (idPlusOne !== 0) this.#set(idPlusOne - 1, oldPackedStarts[index] ?? 0);
    }
  }
}

/** Returns the index into RESULTS. A write whose result is an error counts as refused. */
function resultOf(response: Response): number {
  if (response.type === 'error') return response.outcome === 'unknown' ? UNKNOWN_INDEX : REFUSED_INDEX;
  return response.type === 'result' && response.result.type === 'error' ? REFUSED_INDEX : OK_INDEX;
}
