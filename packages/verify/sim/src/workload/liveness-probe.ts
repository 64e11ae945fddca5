/**
 * The liveness probe at the end of a run: one client for each member, with its own keys and operation indices.
 *
 * After all faults have ended, each of these clients writes to and reads from its replica, which must respond.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { ClientPlan, PlannedOperation, OperationKind, Plan } from '../plan/plan.js';

/** Probe clients, their keys and their operation indices are numbered from these bases, clear of the workload's. */
export const PROBE_CLIENT = 1000;
const PROBE_KEY = 9000;
const PROBE_INDEX = 1_000_000;

/** The settings of a probe client. With `stickiness` 1, it always retries at the same replica. */
export function probeClient({ electionTimeoutMs, endMs }: Plan): ClientPlan {
  return {
    // If a replica skips the slot of a write by installing a snapshot, it reports an unknown outcome. With a session,
    // the write can be retried safely.
    session: true,
    concurrency: 1,
    // With one command per slot and one slot in flight, other clients' retries can fill the queue for a while.
    attemptMs: 4000 + electionTimeoutMs,
    deadlineMs: endMs,
    backoffMs: 40,
    hedging: 0,
    responseDelayMs: 0,
    stickiness: 1,
  };
}

/**
 * Generates the operations of the probe for replica `id`: a write, a read, and writes to its `shard` of the workload's
 * keys. Together the probes write every key, which forces every replica to read its stored record of each key. Last
 * comes an `audit`, which reads everything from the replica. A witness (a member that only votes) has no data to audit.
 */
export function probeOperations(
  plan: Plan,
  id: ReplicaId,
  shard: { readonly position: number; readonly count: number },
  atMs: number,
): { readonly index: number; readonly operation: PlannedOperation }[] {
  const operationOf = (kind: OperationKind, key: number): PlannedOperation => ({
    atMs,
    client: PROBE_CLIENT + id,
    kind,
    key,
    span: 1,
    valueBytes: 0,
  });
  const keys = Array.from({ length: plan.keys }, (_, key) => key);
  const operations = [
    operationOf('put', PROBE_KEY + id),
    operationOf('get', PROBE_KEY + id),
    ...keys.filter((key) => key % shard.count === shard.position).map((key) => operationOf('put', key)),
    ...(plan.witnesses.includes(id) ? [] : [operationOf('audit', 0)]),
  ];
  return operations.map((operation, i) => ({ index: PROBE_INDEX + 100 * id + i, operation }));
}
