/** What is known of a cluster, how to read it, and what follows from it. */

/** An alarm needs somebody now, a warning soon, a note only explains. */
export type Severity = 'alarm' | 'warning' | 'note';

export interface Finding {
  readonly severity: Severity;
  /** Which replica it is about; 0: the cluster. */
  readonly replica: number;
  readonly sentence: string;
  /** What helps, to be typed. Empty: it passes by itself, or the sentence says what to do. */
  readonly command: string;
}

const finding =
  (severity: Severity) =>
  (replica: number, sentence: string, command = ''): Finding => ({ severity, replica, sentence, command });
export const alarm = finding('alarm');
export const warning = finding('warning');
export const note = finding('note');

export type Fields = Readonly<Record<string, unknown>>;

/** What is known of a replica. */
export interface ReplicaHealth {
  readonly id: number;
  readonly address: string;
  /** Why it cannot be reached; empty: it can. */
  readonly error: string;
  /** Its answer to `GET /v1/status`; empty if there is none. */
  readonly status: Fields;
  /** From `GET /v1/live`; absent: nobody asked. */
  readonly load?: Fields | null;
  /** What its process does, on a cluster for trying. Absent: that is not known. */
  readonly process?: 'running' | 'stopped' | 'paused' | 'cut-off' | undefined;
  /** What the leader says about it. */
  readonly note?: string;
}

export interface Health {
  readonly replicas: readonly ReplicaHealth[];
  readonly nowMs: number;
}

// These read fields of answers whose shape nobody has checked. What is missing counts as empty or 0.

export function textIn(fields: Fields, name: string): string {
  const value = fields[name];
  return typeof value === 'string' ? value : '';
}

export function numberIn(fields: Fields, name: string): number {
  const value = fields[name];
  return typeof value === 'number' ? value : 0;
}

export function listIn(fields: Fields, name: string): readonly Fields[] {
  const value = fields[name];
  return Array.isArray(value) ? value.filter(isFields) : [];
}

export function fieldsIn(fields: Fields, name: string): Fields {
  const value = fields[name];
  return isFields(value) ? value : {};
}

function isFields(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null;
}

export function roleOf({ status }: ReplicaHealth): string {
  return textIn(status, 'role');
}

/** True for a replica that has given up its reserve, because its disk is full. */
export function isDiskFull({ status }: ReplicaHealth): boolean {
  return 'roomLeftBytes' in status;
}

/** True for a replica that runs, but shows a certificate that has ended. */
export function hasBadCertificate({ error }: ReplicaHealth): boolean {
  return /its certificate (has expired|was revoked)/.test(error);
}

/** Names replicas in a sentence: "replicas 1, 2 and 3". */
export function listed(ids: readonly number[]): string {
  const name = ids.length === 1 ? 'replica' : 'replicas';
  return `${name} ${ids.join(', ').replace(/, (\d+)$/, ' and $1')}`;
}
