/**
 * The reference model of what a job's options promise (JOBS.md in the manual): its backoff, its number of attempts and its
 * retention. move-model.ts and queue-model.ts write the keys.
 */
import { CANCEL_REQUEST, supports } from '@kvd/store-protocol';
import { crc32Of } from '@kvd/storage';
import {
  type KeyView,
  parentOf,
  subkeyPrefix,
  waitAt,
  waitFieldsOf,
  waitsOf,
  withdrawnKeysOf,
} from './job-records.js';
import { nonNegativeInteger, parseJsonRecord } from './versions.js';

const DAY_MS = 86_400_000;

export interface ModelJobOptions {
  readonly attempts: number;
  readonly backoffMs: number;
  readonly maxBackoffMs: number;
  readonly attemptTimeoutMs: number;
  readonly jitter: number;
  readonly keepMs: number | undefined;
  readonly keepFailedMs: number | undefined;
}

/** The options follow the job's data, which may be any text. An invalid one has its default. */
export function jobOptionsOf(keys: KeyView, queue: string, id: string): ModelJobOptions {
  const record = keys.get(`${queue}job/${id}`)?.value ?? '';
  const [trailing = ''] = /(?:,"\w+":\d{1,16}(?:\.\d+)?)+\}$/.exec(record.slice(-320)) ?? [];
  const fields = parseJsonRecord(trailing.includes('"attempts"') ? `{${trailing.slice(1)}` : record);
  const within = (name: string, min: number, max: number): number | undefined => {
    const value = fields[name];
    return typeof value === 'number' &&
      value >= min &&
      value <= max &&
      (name === 'jitter' || Number.isInteger(value))
      ? value
      : undefined;
  };
  const duration = (name: string): number | undefined => within(name, 0, 366 * DAY_MS);
  return {
    attempts: within('attempts', 1, 1_000_000) ?? 3,
    backoffMs: duration('backoffMs') ?? 1_000,
    maxBackoffMs: duration('maxBackoffMs') ?? DAY_MS,
    attemptTimeoutMs: duration('attemptTimeoutMs') ?? 0,
    jitter: within('jitter', 0, 1) ?? 0,
    keepMs: duration('keepMs'),
    keepFailedMs: duration('keepFailedMs'),
  };
}

/** The attempts that have ended, less those that a crash of another job may have ended. */
export function attemptsCountedOf(keys: KeyView, queue: string, id: string): number {
  const ended = nonNegativeInteger(Number(keys.get(`${queue}tries/${id}`)?.value));
  return Math.max(
    0,
    ended - nonNegativeInteger(parseJsonRecord(keys.get(`${queue}crashes/${id}`)?.value)['excused']),
  );
}

/** The backoff after the running attempt has failed, or null if that was the last one. */
export function retryDelayOf(keys: KeyView, queue: string, id: string, wallMs: number): number | null {
  const { attempts, backoffMs, maxBackoffMs, jitter } = jobOptionsOf(keys, queue, id);
  const earlier = attemptsCountedOf(keys, queue, id);
  if (earlier + 1 >= attempts) return null;
  let delayMs = backoffMs;
  for (let i = 0; i < earlier && delayMs > 0 && delayMs < maxBackoffMs; i += 1) delayMs *= 2;
  delayMs = Math.min(delayMs, maxBackoffMs);
  const chance = (Math.imul(crc32Of(Buffer.from(`${id} ${wallMs}`, 'latin1')), 0x9e3779b1) >>> 0) / 2 ** 32;
  return delayMs - Math.floor(delayMs * jitter * chance);
}

/** A job's request to cancel. `isAlone`: the job has no step, and no other wait. */
export function cancelRequestOf(
  keys: KeyView,
  queue: string,
  id: string,
): { readonly key: string; readonly isFinal: boolean; readonly isAlone: boolean } | null {
  const key = subkeyPrefix(queue, 'wait', id) + CANCEL_REQUEST;
  if (waitAt(keys, key)?.condition !== null) return null;
  const isAlone = historyLengthOf(keys, queue, id) === 1;
  return { key, isFinal: waitFieldsOf(keys, key)['final'] === true, isAlone };
}

/** The number of the job's steps and waits. */
export function historyLengthOf(keys: KeyView, queue: string, id: string): number {
  const steps = keys
    .keysUnder(subkeyPrefix(queue, 'step', id))
    .filter((each) => /\/(?!0{5})(0\d{4}|10000)$/.test(each));
  return steps.length + waitsOf(keys, queue, id).length + withdrawnKeysOf(keys, queue, id).length;
}

/** Rule J12. */
export function hasNoFurtherAttempt(
  keys: KeyView,
  queue: string,
  id: string,
  clusterVersion: number,
): boolean {
  const request = cancelRequestOf(keys, queue, id);
  return (
    supports(clusterVersion, 'final-cancellation') && request !== null && request.isFinal && request.isAlone
  );
}

/** Rule J12: true if a final request has arrived during the running attempt. */
export function skipsDelay(keys: KeyView, queue: string, id: string, clusterVersion: number): boolean {
  const request = cancelRequestOf(keys, queue, id);
  if (!request?.isFinal || !supports(clusterVersion, 'tracked-cancellation')) return false;
  return (keys.get(request.key)?.modRevision ?? 0) > (keys.get(`${queue}running/${id}`)?.modRevision ?? 0);
}

/** Who has canceled a job that has failed, or one of its descendants. */
export function cancelerOf(keys: KeyView, queue: string, id: string): 'client' | 'parent' | undefined {
  const request = cancelRequestOf(keys, queue, id);
  const isByParentAlone = request?.isFinal && waitFieldsOf(keys, request.key)['direct'] !== true;
  const hasCanceledChild = waitsOf(keys, queue, id).some(
    ({ key, condition }) => condition === null && waitFieldsOf(keys, key)['canceledBy'] === 'client',
  );
  if (hasCanceledChild || (request !== null && !isByParentAlone)) return 'client';
  return isByParentAlone ? 'parent' : undefined;
}

/** The fields with which the key `failed/ID` ends. */
export function failureSuffixOf(
  keys: KeyView,
  queue: string,
  id: string,
  { wallMs, clusterVersion }: { readonly wallMs: number; readonly clusterVersion: number },
  unreported?: string,
): string {
  const { keepFailedMs } = jobOptionsOf(keys, queue, id);
  const until = keepFailedMs === undefined ? '' : `,"untilMs":${wallMs + Math.max(keepFailedMs, 1_000)}`;
  const isChild = supports(clusterVersion, 'repair-rules') && parentOf(keys, queue, id) !== null;
  return `${until}${unreported === undefined ? '' : `,"unreported":"${unreported}"`}${isChild ? ',"isChild":true' : ''}`;
}
