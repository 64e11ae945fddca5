/** What inbound and outbound connections between replicas share: their limits, and their interface to PeerMesh. */
import { MEMBERS_MAX } from '@kvd/protocol';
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
  /** A link that lasted for this long counts as a success. */
  stableMs: 1_000,
  /** The maximum bytes buffered for sending to one peer. Further messages are dropped. */
  bufferedBytesMax: 64 * MIB,
  /** The maximum number of concurrent inbound connections, including those in their handshake. */
  incomingMax: 256,
  /**
   * How many of these may be from replicas that were not peers when they connected, or from second processes with a
   * peer's id. Replicas that have since become members still count until they reconnect, so this must allow for all
   * members.
   */
  nonMembersMax: MEMBERS_MAX,
  /**
   * After a duplicate incarnation (two processes on copies of one data directory), the remaining process is accepted
   * again once it has been alone for this long.
   */
  duplicateAloneMs: 5_000,
  /** Interval at which a repeated line is logged. */
  logIntervalMs: 10_000,
  // These are LivenessLimits.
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
  /** Null if TLS is not used. */
  readonly tls: PeerTls | null;
  /** This replica's current hello. */
  hello(): PeerHandshake;
  /** Lines with the same event and the same `key` count as repeats, and are rate-limited. */
  log(
    level: 'info' | 'warn' | 'error',
    event: string,
    key: string,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}
