/** A machine, as the simulated network sees it. */
import type { Identity, ReplicaId } from '@kvd/paxos';

export interface NetworkNode {
  /** The machine's number. Unlike `id`, it is unique even when a fault runs two machines with the same replica id. */
  readonly number: number;
  readonly id: ReplicaId;
  /** The replica id and the id of its data directory. Null until the machine has first started. */
  readonly identity: Identity | null;
  /** The number of the process currently running on the machine. */
  readonly processNumber: number;
  readonly address: string;
  /**
   * What its process announces in the handshake: the cluster id ('' if it has none yet), and the cluster version that
   * its release supports.
   */
  readonly clusterId: string;
  readonly supportedVersion: number;
  /** True if its process was started with --hold-upgrade, which it also announces. */
  readonly holdsUpgrade: boolean;
  /** The time that a frame needs from this machine's site to the other's. 0 within a site, and without sites. */
  siteDelayMs(other: NetworkNode): number;
  /**
   * True if its process dials the other machine at that machine's address. It can send only to machines that it dials.
   */
  dials(other: NetworkNode): boolean;
  /**
   * Delivers an event to the process, immediately or when its pause ends. If the process dies first, the event is
   * dropped.
   */
  deliver(run: () => void): void;
  onFrame(from: Identity, bytes: Uint8Array): void;
  onConnected(from: Identity, address: string): void;
  onDisconnected(from: Identity): void;
  /** True if the handshake allows the two machines to communicate. */
  accepts(other: NetworkNode): boolean;
}
