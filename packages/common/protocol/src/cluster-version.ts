/**
 * Cluster versions (`level` in JSON and on disk). A cluster version defines which commands and configurations a release
 * supports (PROTOCOL, "Cluster versions"). A cluster runs at the highest version that all its members support, which is
 * recorded in the configuration. The configuration is the member list, which is stored in the log. A command that
 * requires a version enters the log only once a configuration with that version is in effect.
 *
 * A release works with the replicas of the previous one, and opens the data of all. So it serves only at
 * CLUSTER_VERSION_MIN or above. Capabilities up to that version gate only how old slots are applied and old data is read.
 *
 * Every version gate is a named capability: those of the log in the table below, and the store's in `@kvd/store-protocol`.
 * Other code asks for it by name, and never compares a cluster version with a number.
 */

/** The cluster version that introduced each capability. Release 0.1.0 has version 0. Released numbers never change. */
export const LOG_CAPABILITIES = {
  // Release 0.8.0
  /** The leader chooses where replicas compare their states, and a restarted replica waits for such a comparison (S12). */
  'hash-chain': 10,
  /** `kvd/log` stores the whole Rejection of a command with an id, and not only the beginning of its message. */
  'stored-rejections': 10,

  // Release 0.10.0
  /** `kvd/log` tells a retry from another command with the same id by a checksum, and not by SHA-256. */
  'crc-fingerprints': 12,

  // Release 0.11.0
  /** A command or a result of `kvd/log` says which of its byte arrays are Buffers. */
  'buffer-values': 13,

  // Release 0.12.0
  /** The log on disk keeps the pointers to chosen slots in its commit records, and not in a record for each. */
  'packed-pointers': 14,
  /** A replica of `kvd/log` that is closing asks the leader to compare the states once more. */
  'requested-comparisons': 14,
  /** The log of `kvd/log` lists the migrations with which a version began, so that a replay runs the same ones. */
  'listed-migrations': 14,
  /** The founders of a cluster of `kvd/log` compare their initial states, and choose one. */
  'one-initial-state': 14,
  /** The log of `kvd/log` has the events that commands have emitted, and its replicas serve them to clients. */
  events: 14,
  /** A replica of `kvd/log` takes the requests of clients that cancel a query. */
  'query-cancellation': 14,
  /** A replica of `kvd/log` sends a copy of its state to a client. */
  'client-snapshots': 14,
} as const;

export type Capability = keyof typeof LOG_CAPABILITIES;

/** The highest cluster version that this release supports. */
export const CLUSTER_VERSION: number = 14;

/** The oldest release whose replicas may connect. */
export const OLDEST_PEER_RELEASE = '0.11.0';

/** The cluster version of OLDEST_PEER_RELEASE. A cluster that is below it raises it before it serves requests. */
export const CLUSTER_VERSION_MIN = 13;

export function isBelowMinimum(clusterVersion: number): boolean {
  return clusterVersion < CLUSTER_VERSION_MIN;
}

/** True if a cluster that runs at this version, or a replica that supports it, has the capability. */
export function supports(clusterVersion: number, capability: Capability): boolean {
  return clusterVersion >= LOG_CAPABILITIES[capability];
}

/** The cluster version that introduced the capability, for codec tables and messages. To gate code, use supports(). */
export function versionOf(capability: Capability): number {
  return LOG_CAPABILITIES[capability];
}
