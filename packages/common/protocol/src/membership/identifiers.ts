/**
 * Identifiers that clients see. The Paxos core has types of the same shape in packages/log/paxos/src/types.ts, because it
 * must not depend on this package, nor this package on the core.
 *
 * The optional `_flavour` property exists only for the type checker, which then rejects one id in place of another.
 */

/** A replica's number in its cluster, from 1 to REPLICA_ID_MAX. */
export type ReplicaId = number & { readonly _flavour?: 'ReplicaId' };

/** A position in the log, from 1 on. */
export type Slot = number & { readonly _flavour?: 'Slot' };

/** 32 lower-case hex digits that identify a data directory. */
export type Incarnation = string & { readonly _flavour?: 'Incarnation' };

/** 32 lower-case hex digits that identify a cluster. */
export type ClusterId = string & { readonly _flavour?: 'ClusterId' };

/** Milliseconds on the cluster's clock. Only a leader confirmed by a majority can advance it. */
export type ClusterMs = number & { readonly _flavour?: 'ClusterMs' };
