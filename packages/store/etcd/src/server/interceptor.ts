/**
 * Wraps every RPC method of kvd's etcd-compatible API, for both gRPC and JSON, like a gRPC interceptor. The wrapper
 * fills in the response header and counts the call under etcd's metric names. If the client set etcd's require-leader
 * option, the wrapper also fails the call when this replica knows of no leader.
 */
import type { Caller, EtcdPorts } from '../ports.js';
import type { Method, ServerStreamMethod, StreamMethod, UnaryMethod } from '../services/method.js';
import { asStatus, CODE, status, type StatusError } from '../services/status.js';
import { logRefusal } from './call-authenticator.js';

/**
 * Streams that require a leader are ended after this long without one. The delay lets them survive a normal election,
 * as in etcd, because reopening a stream costs more than retrying a unary call.
 */
const LEADERLESS_MS = 2_500;
const LEADER_CHECK_MS = 250;

const GRPC_TYPES = { unary: 'unary', 'server-stream': 'server_stream', stream: 'bidi_stream' } as const;

/** The call counters of one method. */
interface CallCounts {
  readonly labels: string;
  started: number;
  /** By the status code. */
  readonly ended: Record<number, number>;
}

export class CallInterceptor {
  readonly #ports: EtcdPorts;
  readonly #counts: CallCounts[] = [];
  /** One function for each stream that requires a leader, which ends that stream. */
  readonly #leaderRequiringStreams = new Set<(error: StatusError) => void>();
  #isCheckScheduled = false;

  constructor(ports: EtcdPorts) {
    this.#ports = ports;
  }

  intercept(method: Method): Method {
    const [service, name] = method.name.split('/');
    const labels = `grpc_method="${name}",grpc_service="${service}",grpc_type="${GRPC_TYPES[method.kind]}"`;
    const counts = { labels, started: 0, ended: {} };
    this.#counts.push(counts);
    switch (method.kind) {
      case 'unary':
        return this.#unary(method, counts);
      case 'server-stream':
        return {
          ...method,
          handle: (caller, request) => this.#serverStream(method, counts, caller, request),
        };
      case 'stream':
        return this.#stream(method, counts);
    }
  }

  /** Renders the /metrics page. */
  async metrics(): Promise<string> {
    const started = this.#counts.map(
      ({ labels, started }) => `grpc_server_started_total{${labels}} ${started}\n`,
    );
    const ended = this.#counts.flatMap(({ labels, ended }) =>
      Object.entries(CODE).map(([name, code]) => {
        // gRPC's spelling of the code: `ok` becomes `OK`, and `notFound` becomes `NotFound`.
        const codeName = name.replace(/^ok|^./, (first) => first.toUpperCase());
        return `grpc_server_handled_total{grpc_code="${codeName}",${labels}} ${ended[code] ?? 0}\n`;
      }),
    );
    return `${await this.#ports.metrics()}
# HELP grpc_server_started_total RPCs started on the server
# TYPE grpc_server_started_total counter
${started.join('')}
# HELP grpc_server_handled_total RPCs completed on the server
# TYPE grpc_server_handled_total counter
${ended.join('')}`;
  }

  get #hasLeader(): boolean {
    return this.#ports.replica.status().leader !== 0;
  }

  /** Ends the streams that require a leader once there has been none for too long. */
  #scheduleLeaderCheck(leaderSeenMs: number): void {
    if (this.#isCheckScheduled) return;
    this.#isCheckScheduled = true;
    setTimeout(() => {
      this.#isCheckScheduled = false;
      const nowMs = performance.now();
      const lastLeaderSeenMs = this.#hasLeader ? nowMs : leaderSeenMs;
      if (nowMs - lastLeaderSeenMs > LEADERLESS_MS)
        for (const end of this.#leaderRequiringStreams) end(status('noLeader'));
      if (this.#leaderRequiringStreams.size > 0) this.#scheduleLeaderCheck(lastLeaderSeenMs);
    }, LEADER_CHECK_MS).unref();
  }

  #unary(method: UnaryMethod, counts: CallCounts): UnaryMethod {
    return {
      ...method,
      handle: async (caller, request) => {
        counts.started += 1;
        try {
          if (caller.requiresLeader && !this.#hasLeader) throw status('noLeader');
          const response: { header?: object } = (await method.handle(caller, request)) ?? {};
          response.header ??= caller.headers.now();
          countEnd(counts, CODE.ok);
          return response;
        } catch (thrown) {
          const error = asStatus(thrown, caller.userId);
          countEnd(counts, error.code);
          throw error;
        } finally {
          caller.memory.onResponseBuilt();
        }
      },
    };
  }

  async *#serverStream(
    method: ServerStreamMethod,
    counts: CallCounts,
    caller: Caller,
    request: unknown,
  ): AsyncGenerator<unknown> {
    counts.started += 1;
    // The code remains canceled if the client disconnects before the last response.
    let code: number = CODE.canceled;
    try {
      if (caller.requiresLeader && !this.#hasLeader) throw status('noLeader');
      yield* method.handle(caller, request);
      code = CODE.ok;
    } catch (thrown) {
      const error = asStatus(thrown, caller.userId);
      code = error.code;
      throw error;
    } finally {
      countEnd(counts, code);
    }
  }

  #stream(method: StreamMethod, counts: CallCounts): StreamMethod {
    return {
      ...method,
      open: (caller, responses) => {
        counts.started += 1;
        let code: number = CODE.canceled;
        const end = (error: StatusError | null): void => {
          code = error?.code ?? CODE.ok;
          this.#leaderRequiringStreams.delete(end);
          if (error !== null) logRefusal(this.#ports, caller, `/${method.name}`, error);
          responses.end(error);
        };
        const isRefused = caller.requiresLeader && !this.#hasLeader;
        const listener = isRefused ? null : method.open(caller, { ...responses, end });
        // Deferred, because the listener has not been returned to the server yet.
        if (isRefused) queueMicrotask(() => end(status('noLeader')));
        else if (caller.requiresLeader) {
          this.#leaderRequiringStreams.add(end);
          this.#scheduleLeaderCheck(performance.now());
        }
        return {
          onMessage: (request) => listener?.onMessage(request),
          onEnd: () => listener?.onEnd?.(),
          onClosed: () => {
            this.#leaderRequiringStreams.delete(end);
            countEnd(counts, code);
            listener?.onClosed?.();
          },
        };
      },
    };
  }
}

function countEnd({ ended }: CallCounts, code: number): void {
  ended[code] = (ended[code] ?? 0) + 1;
}
