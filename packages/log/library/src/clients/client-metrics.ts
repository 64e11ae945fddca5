/** What a replica counts of its clients, over WebSocket and HTTP alike. */
import { byName, defineMetrics, Histogram, type Metric } from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
import type { ErrorCode } from '@kvd/protocol';
import { performance } from '@kvd/socket';
import type { Admission } from './admission.js';

const BOUNDS_SECONDS = [
  0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5,
];
const CALL_TYPES = ['submit', 'query', 'entries', 'events'] as const;

export interface ClientMetricSources {
  readonly admission: Admission;
  readonly replica: Pick<MachineReplica, 'state'>;
}

export class ClientMetrics {
  readonly calls = { submit: 0, query: 0, entries: 0, events: 0 };
  readonly bytes = { in: 0, out: 0 };
  private readonly errors: Partial<Record<ErrorCode, number>> = {};
  private readonly duration = new Histogram(
    'kvd_machine_client_request_duration_seconds',
    'Latency of the commands and queries of clients on this replica, from arrival to response; a batch of commands counts once',
    BOUNDS_SECONDS,
  );

  /** `npm run docs:reference` copies them to docs/reference/METRICS.md. */
  readonly metrics: readonly Metric<ClientMetricSources>[] = [
    ...defineMetrics<ClientMetricSources>([
      [
        'kvd_machine_client_connections',
        'Open connections of clients',
        ({ admission }) => admission.connections.total,
      ],
      [
        'kvd_machine_client_calls_total type',
        'Commands and queries that clients have sent, with their retries, and entries and events that were sent to them',
        () => byName(CALL_TYPES, (type) => this.calls[type]),
      ],
      [
        'kvd_machine_client_errors_total code',
        'Requests and connections of clients that were refused or have failed; over WebSocket, the outcome of a single call does not count',
        () => this.errors,
      ],
      [
        'kvd_machine_client_bytes_total direction',
        'Bytes of the messages and bodies that were received from and sent to clients',
        () => this.bytes,
      ],
      [
        'kvd_machine_client_pending_bytes',
        'What the pending calls of clients count toward their limit',
        ({ admission }) => admission.pendingBytes.total,
      ],
      [
        'kvd_machine_client_transfer_bytes direction',
        'What incomplete requests, and unread responses and pages, count toward their limit',
        ({ admission: { transfers } }) => ({ in: transfers.input.bytes, out: transfers.output.bytes }),
      ],
      [
        'kvd_machine_client_readers',
        'Clients that are reading entries or events',
        ({ admission }) => admission.readers.total,
      ],
      [
        'kvd_machine_client_sessions',
        'Open sessions of clients in the whole cluster',
        ({ replica }) => replica.state?.metadata.clients.size,
      ],
      [
        'kvd_machine_client_result_bytes',
        'The memory of the results that clients have not acknowledged yet',
        ({ replica }) => replica.state?.metadata.clients.resultBytes,
      ],
    ]),
    this.duration,
  ];

  onError(code: ErrorCode): void {
    this.errors[code] = (this.errors[code] ?? 0) + 1;
  }

  /** `startMs` is from performance.now(). */
  onAnswered(startMs: number): void {
    this.duration.observe((performance.now() - startMs) / 1_000);
  }
}
