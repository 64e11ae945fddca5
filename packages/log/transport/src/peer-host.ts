/**
 * The limits for WebSocket connections between replicas (peers), and the interface through which a connection calls its
 * "host": the PeerMesh that owns all connections. A "hello" is the handshake message that each end sends first.
 */
import { MEMBERS_MAX } from '@kvd/protocol';
import type { LogEvent } from '@kvd/log-core';
import type { LivenessCheck } from '@kvd/socket';
import type { PeerHandshake, PeerTls } from './peer-handshake.js';

const MIB = 1024 * 1024;

/** The limits for connections between replicas. */
export const DEFAULT_PEER_LIMITS = {
  /** The timeout for the other end's hello. It starts with the upgrade, or when the address to dial is resolved. */
  handshakeMs: 2_000,
  /** The backoff after the first failed attempt. It doubles up to backoffMaxMs, with jitter. */
  backoffMinMs: 20,
  backoffMaxMs: 1_000,
  /** Once an outbound connection has lasted this long, its backoff is reset. */
  stableMs: 1_000,
  /** The maximum bytes buffered for sending to one peer. Further messages are dropped. */
  bufferedBytesMax: 64 * MIB,
  /** The maximum number of concurrent inbound connections, including those in their handshake. */
  incomingMax: 256,
  /**
   * How many inbound connections may come from replicas that were not known peers when they connected, or from a second
   * process with a peer's id. A replica that has since become a member still counts until it reconnects, so the limit
   * must allow for all members.
   */
  nonMembersMax: MEMBERS_MAX,
  /**
   * After a duplicate incarnation (two processes on copies of one data directory), the remaining process is accepted
   * again once it has been alone for this long.
   */
  duplicateAloneMs: 5_000,
  /** A repeated log line is written at most once in this interval. */
  logIntervalMs: 10_000,
  // For LivenessCheck: how often it checks, after how much silence it pings and disconnects, and its limit on the bytes
  // of partly received messages across all connections.
  tickMs: 1_000,
  pingAfterMs: 1_000,
  silentMaxMs: 4_000,
  unfinishedBytesMax: 256 * MIB,
};

export type PeerLimits = Readonly<Record<keyof typeof DEFAULT_PEER_LIMITS, number>>;

/** What connections in both directions need from the mesh that they belong to. */
export interface PeerHost {
  readonly limits: PeerLimits;
  readonly liveness: LivenessCheck;
  /** The path at which peers accept WebSockets. */
  readonly path: string;
  /** Null if TLS is not used. */
  readonly tls: PeerTls | null;
  /** True if this replica was started with --hold-upgrade. */
  readonly holdsUpgrade: boolean;
  /** This replica's current hello. */
  hello(): PeerHandshake;
  /** Lines with the same event and the same `key` count as repeats, and are rate-limited. */
  log(
    level: 'info' | 'warn' | 'error',
    event: LogEvent,
    key: string,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}
