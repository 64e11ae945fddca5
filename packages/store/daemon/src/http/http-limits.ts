/** The limits of the HTTP server on connections, requests and their duration. */
import { HTTP_TIMEOUTS, type HttpTimeouts } from '@kvd/host';

/** The TransferBudget of the port, for HTTP and WebSockets together. */
export const TRANSFER_BYTES_MAX = 512 * 1024 * 1024;

export interface HttpLimits extends HttpTimeouts {
  /** Open connections, WebSockets included. */
  readonly connections: number;
  /** Concurrent HTTP requests. Further ones get 429. */
  readonly requests: number;
  /**
   * Pending requests on one connection, since clients may pipeline many before reading. Exceeding this closes the
   * connection.
   */
  readonly pendingPerConnection: number;
  /** Pending requests on all connections together. Exceeding this closes the connection that has the most. */
  readonly pendingTotal: number;
  /**
   * Concurrent scans, searches, history reads and restores. Each holds a page of several MB until the client has read
   * it. Further ones wait, and get 429 if the wait times out.
   */
  readonly listings: number;
  readonly listingWaitMs: number;
}

export const DEFAULT_HTTP_LIMITS: HttpLimits = {
  connections: 8_192,
  requests: 1_024,
  pendingPerConnection: 4_096,
  pendingTotal: 10_000,
  listings: 64,
  listingWaitMs: 10_000,
  ...HTTP_TIMEOUTS,
};
