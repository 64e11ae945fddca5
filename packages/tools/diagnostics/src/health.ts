/** The input and output types of the cluster health checks, and helpers for reading a replica's status. */

/** An alarm needs attention now, a warning needs attention soon, and a note is only informational. */
export type Severity = 'alarm' | 'warning' | 'note';

/** One problem that a health check found. */
export interface Finding {
  readonly severity: Severity;
  /** The id of the affected replica, or 0 for the cluster as a whole. */
  readonly replica: number;
  /** The message for the operator. */
  readonly sentence: string;
  /** The command to run to fix the problem. Empty if the problem resolves itself, or if the message says what to do. */
  readonly command: string;
}

/** The replica id of a finding that concerns no single replica. */
export const WHOLE_CLUSTER = 0;

/** Makes the constructor for one severity, which is called as in `alarm(replicaId, message, command)`. */
const finding =
  (severity: Severity) =>
  (replica: number, sentence: string, command = ''): Finding => ({ severity, replica, sentence, command });
export const alarm = finding('alarm');
export const warning = finding('warning');
export const note = finding('note');

/** An unvalidated JSON object from a replica's HTTP API. */
export type StatusFields = Readonly<Record<string, unknown>>;

/** The information collected about one replica. */
export interface ReplicaHealth {
  readonly id: number;
  readonly address: string;
  /** Why the replica is unreachable. Empty if it is reachable. */
  readonly error: string;
  /** The replica's response to `GET /v1/status`. Empty if it did not respond. */
  readonly status: StatusFields;
  /** Measurements such as free disk space and disk latency, from `GET /v1/live`. Absent if they were not requested. */
  readonly load?: StatusFields | null;
  /** The process state in a local development cluster, where `cut-off` means partitioned. Absent if unknown. */
  readonly process?: 'running' | 'stopped' | 'paused' | 'cut-off' | undefined;
  /** What the leader reports about this replica. */
  readonly note?: string;
}

/** The input of the health checks. */
export interface Health {
  readonly replicas: readonly ReplicaHealth[];
  readonly nowMs: number;
}

// Accessors for fields of unvalidated responses. A missing field reads as empty or 0.

export function stringIn(fields: StatusFields, name: string): string {
  const value = fields[name];
  return typeof value === 'string' ? value : '';
}

export function numberIn(fields: StatusFields, name: string): number {
  const value = fields[name];
  return typeof value === 'number' ? value : 0;
}

export function listIn(fields: StatusFields, name: string): readonly StatusFields[] {
  const value = fields[name];
  return Array.isArray(value) ? value.filter(isFields) : [];
}

export function stringsIn(fields: StatusFields, name: string): readonly string[] {
  const value = fields[name];
  return Array.isArray(value) ? value.filter((each) => typeof each === 'string') : [];
}

export function fieldsIn(fields: StatusFields, name: string): StatusFields {
  const value = fields[name];
  return isFields(value) ? value : {};
}

function isFields(value: unknown): value is StatusFields {
  return typeof value === 'object' && value !== null;
}

export function roleOf({ status }: ReplicaHealth): string {
  return stringIn(status, 'role');
}

/**
 * True if the replica has released its reserved disk space because its disk is full. Only then does its status have
 * `roomLeftBytes`, the free space.
 */
export function isDiskFull({ status }: ReplicaHealth): boolean {
  return 'roomLeftBytes' in status;
}

/** True if the replica is running but presents an expired or revoked certificate. */
export function hasBadCertificate({ error }: ReplicaHealth): boolean {
  return /its certificate (has expired|was revoked)/.test(error);
}

/** Formats replica ids for use in a sentence: "replicas 1, 2 and 3". */
export function formatReplicaIds(ids: readonly number[]): string {
  const name = ids.length === 1 ? 'replica' : 'replicas';
  return `${name} ${ids.join(', ').replace(/, (\d+)$/, ' and $1')}`;
}
