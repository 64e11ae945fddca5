/**
 * Implements `kv.erase()`, `queue.erase()` and `journal.erase()`, the list of erasures, and waiting until the replicas
 * have purged an erasure from their files. See docs/guide/PERSONAL-DATA.md.
 */
import {
  checkOptionNames,
  encodeCommand,
  type Erasure,
  type ErasuresPage,
  type ErasureTarget,
  KvdError,
  NO_ORIGIN,
  partialObjectRefusal,
  pendingMembers,
  pendingMembersText,
  type PurgeProgress,
  rangesOfErasure,
  type Response,
  type ScanPage,
  withCause,
} from '@kvd/store-protocol';
import { performance } from '@kvd/socket';
import { type Bytes, toBytes } from './bytes.js';
import {
  badRequest,
  checkFlag,
  checkNonNegativeInteger,
  checkSignal,
  checkTimeout,
  commonOptionsOf,
} from './checks.js';
import { isTransientError, pause } from './jobs/retry.js';
import type { MutationOptions, OperationOptions } from './options.js';
import { type Caller, unexpectedResponse } from './requests/caller.js';

/** What `kv.erase()` erases: one key, or all keys that begin with a prefix, which must not be empty. */
export type EraseTarget = { readonly key: Bytes } | { readonly prefix: Bytes };

/** Options of `kv.erase()`, `queue.erase()` and `journal.erase()`. `principal` and `reason` stay on record for good. */
export interface EraseOptions<DryRun extends boolean = false> extends MutationOptions {
  /**
   * Resolve only when every member has purged the values from its files. `timeoutMs` then covers the wait too, and
   * defaults to 120,000. Default: false.
   */
  readonly wait?: boolean;
  /** Change nothing, and count the keys that would be deleted. This needs the permission to read them, and not that to erase. Default: false. */
  readonly dryRun?: DryRun;
}

/** The result of an erasure with `dryRun`. */
export interface ErasureCount {
  /** The number of keys that exist and would be deleted, as in `erased`. A job has several keys, so this does not count jobs. */
  readonly wouldErase: number;
  /** The revision at which they were counted. */
  readonly revision: number;
}

/** What an erasure resolves with: a count for a dry run. */
export type EraseResultOf<DryRun extends boolean> = DryRun extends true ? ErasureCount : EraseResult;

/** The result of an erasure. */
export interface EraseResult {
  /** The number of the erasure in `kv.erasures()`. */
  readonly id: number;
  /** The number of keys that existed and were deleted. The past values of keys deleted earlier are erased too. */
  readonly erased: number;
  /** The revision that the erasure created. */
  readonly revision: number;
  /**
   * Set by `queue.erase()` if the job may have had child jobs that could not be found, because the history is compacted, predates
   * a load, or may not be read with this token. If it had any, erase them by their own ids.
   */
  readonly childrenUnknown?: true;
}

/** Options of `kv.erasures()`. The timeout applies to each page. */
export interface ErasuresOptions extends OperationOptions {
  /** List only the erasures with a higher id. Default: 0. */
  readonly after?: number;
}

/** The result of `kv.erasures()`. */
export interface ErasureReport {
  /** The id of the cluster, to which the ids and revisions of the erasures refer. */
  readonly cluster: string;
  /** The erasures, oldest first. */
  readonly erasures: readonly Erasure[];
  /** How far each member has purged its files. */
  readonly members: readonly PurgeProgress[];
}

const DEFAULT_WAIT_MS = 120_000;
const POLL_MS = 250;
const COUNTING_SCAN = {
  type: 'scan',
  consistency: 'linearizable',
  limit: 0,
  reverse: false,
  keysOnly: true,
  countOnly: true,
} as const;

/** @throws KvdError KVD_BAD_REQUEST */
export function toErasureTarget(target: EraseTarget): ErasureTarget {
  const hint = "erase needs either { key: '…' } or { prefix: '…' }";
  if (typeof target !== 'object' || target === null || ArrayBuffer.isView(target)) throw badRequest(hint);
  const { key, prefix, ...others } = target as { readonly key?: Bytes; readonly prefix?: Bytes };
  if (Object.keys(others).length > 0) throw badRequest(`${hint}, and takes options as its second argument`);
  if (key !== undefined && prefix === undefined) return { type: 'key', key: toBytes(key) };
  if (prefix !== undefined && key === undefined) return { type: 'prefix', prefix: toBytes(prefix, 'prefix') };
  throw badRequest(hint);
}

/** @throws KvdError KVD_BAD_REQUEST */
export function checkEraseOptions(options: EraseOptions<boolean>): void {
  checkOptionNames('erase', options, ['wait', 'dryRun', 'timeoutMs', 'signal', 'principal', 'reason']);
  const waits = checkFlag('wait', options.wait);
  if (checkFlag('dryRun', options.dryRun) && waits) throw badRequest('dryRun cannot be combined with wait');
}

/** Erases the target, or with `dryRun` counts its keys. */
export async function erase<DryRun extends boolean>(
  caller: Caller,
  target: ErasureTarget,
  options: EraseOptions<DryRun>,
  force = false,
): Promise<EraseResultOf<DryRun>> {
  checkEraseOptions(options);
  const refusal = partialObjectRefusal(target);
  if (refusal !== null) throw badRequest(refusal);
  const result = options.dryRun
    ? countKeys(caller, [target], options)
    : commitErasure(caller, { type: 'erase', target, ...(force && { force }) }, options);
  return (await result) as EraseResultOf<DryRun>;
}

/** Counts the keys that these erasures would delete, at one revision. */
export async function countKeys(
  caller: Caller,
  targets: readonly ErasureTarget[],
  options: OperationOptions,
): Promise<ErasureCount> {
  let wouldErase = 0;
  let revision = 0;
  for (const target of targets) {
    // The command must be valid, as in a real erasure.
    encodeCommand({ type: 'erase', origin: NO_ORIGIN, target });
    for (const { from: first, to } of rangesOfErasure(target))
      for (let from: Uint8Array | null = first; from !== null;) {
        const page: ScanPage = await caller.submit(
          { ...COUNTING_SCAN, from, to, revision },
          asScanPage,
          commonOptionsOf(options),
        );
        wouldErase += page.count;
        ({ revision, next: from } = page);
      }
  }
  return { wouldErase, revision };
}

async function commitErasure(
  caller: Caller,
  command: { readonly type: 'erase'; readonly target: ErasureTarget; readonly force?: boolean },
  options: EraseOptions<boolean>,
): Promise<EraseResult> {
  const { wait, dryRun: _dryRun, ...mutationOptions } = options;
  if (!wait) return caller.mutate(command, asErased, mutationOptions);
  const timeoutMs = checkTimeout('timeoutMs', options.timeoutMs ?? DEFAULT_WAIT_MS);
  const deadlineMs = performance.now() + timeoutMs;
  const result = await caller.mutate(command, asErased, { ...mutationOptions, timeoutMs });
  try {
    await pollUntilPurged(caller, result.id, deadlineMs, options.signal);
  } catch (error) {
    if (!(error instanceof KvdError)) throw error;
    // The outcome must not be 'not-done', which would promise that nothing was erased.
    const message = `erasure ${result.id} was applied, and its values can no longer be read, but ${error.message}`;
    throw Object.assign(withCause(new KvdError(error.code, message, 'unknown'), error), {
      erasureId: result.id,
    });
  }
  return result;
}

export async function listErasures(caller: Caller, options: ErasuresOptions): Promise<ErasureReport> {
  checkOptionNames('erasures', options, ['after', 'timeoutMs', 'signal']);
  const { after = 0, ...requestOptions } = options;
  let page = await readPage(caller, checkNonNegativeInteger('after', after), 0, requestOptions);
  const erasures = [...page.erasures];
  while (page.next !== null) {
    page = await readPage(caller, page.next, 0, requestOptions);
    erasures.push(...page.erasures);
  }
  return { cluster: caller.driver.connector.clusterId, erasures, members: page.members };
}

export async function waitForPurge(
  caller: Caller,
  id: number,
  options: OperationOptions,
): Promise<readonly PurgeProgress[]> {
  checkOptionNames('waitForPurge', options, ['timeoutMs', 'signal']);
  if (checkNonNegativeInteger('id', id) === 0) throw badRequest('id: erasures are numbered from 1');
  const timeoutMs = checkTimeout('timeoutMs', options.timeoutMs ?? DEFAULT_WAIT_MS);
  return pollUntilPurged(caller, id, performance.now() + timeoutMs, checkSignal(options.signal));
}

/** Polls the leader, also across elections, until the erasure is complete. Returns the members' last progress. */
async function pollUntilPurged(
  caller: Caller,
  id: number,
  deadlineMs: number,
  signal: AbortSignal | undefined,
): Promise<readonly PurgeProgress[]> {
  let outstanding = 'the leader has not responded';
  const leftMs = (): number => Math.floor(deadlineMs - performance.now());
  for (let timeoutMs = leftMs(); timeoutMs > 0; timeoutMs = leftMs()) {
    try {
      const { erasures, members } = await readPage(caller, id - 1, 1, {
        timeoutMs,
        ...(signal && { signal }),
      });
      const [erasure] = erasures;
      if (erasure?.id !== id) throw new KvdError('KVD_NOT_FOUND', `there is no erasure ${id}`);
      if (erasure.completedMs !== null) return members;
      outstanding = pendingMembersText(pendingMembers(erasure, members)) || 'the record of its completion';
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      if (signal?.aborted || !isTransientError(error))
        throw withCause(new KvdError(error.code, `waiting for the purge failed: ${error.message}`), error);
    }
    await pause(Math.max(0, Math.min(POLL_MS, leftMs())), caller.driver.closedSignal);
  }
  throw new KvdError(
    'KVD_TIMEOUT',
    `the purge was not complete in time, and continues. Outstanding: ${outstanding}`,
  );
}

function readPage(
  caller: Caller,
  after: number,
  limit: number,
  options: OperationOptions,
): Promise<ErasuresPage> {
  return caller.submit({ type: 'erasures', after, limit }, asPage, options);
}

function asPage(response: Response): ErasuresPage {
  if (response.type !== 'erasures') throw unexpectedResponse(response, 'not-done');
  return response.page;
}

function asScanPage(response: Response): ScanPage {
  if (response.type !== 'page') throw unexpectedResponse(response, 'not-done');
  return response;
}

function asErased(response: Response): EraseResult {
  if (response.type !== 'result' || response.result.type !== 'erased')
    throw unexpectedResponse(response, 'unknown');
  const { id, erased, revision } = response.result;
  return { id, erased, revision };
}
