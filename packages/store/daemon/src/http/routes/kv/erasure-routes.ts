/**
 * POST /v1/erase erases keys, a job or a journal entry, with all their past values. GET /v1/erasures lists the
 * erasures as JSON lines, each with the members that have purged it from their files. See docs/guide/PERSONAL-DATA.md.
 */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import {
  checkNoCompensationDue,
  erasePermissions,
  type ErasuresPage,
  erasureStatusJson,
  type ErasureTarget,
  findJobRelatives,
  type HistoryPage,
  type HistoryPosition,
  INTERNAL_TOKEN,
  type KeyRange,
  KvdError,
  partialObjectRefusal,
  rangesOfErasure,
  readErasureTarget,
  rejectField,
  resultJson,
  type Revision,
  type ScanPage,
  type VersionReader,
  supports,
} from '@kvd/store-protocol';
import type { ReplicaApi } from '@kvd/store-service';
import { DELETE_RANGE_KEYS_MAX } from '@kvd/state';
import type { RequesterCache } from '../../../requests/requester-cache.js';
import { expectResponse, type HttpCall } from '../../call.js';
import { fieldsOf } from '../../check-json.js';
import { sendJsonLines } from '../../json-lines.js';
import {
  prepareMutation,
  type ResultRenderer,
  revisionOfFirstAttempt,
  type SuccessResult,
} from '../../mutations.js';
import { httpErrorResponse } from '../../respond.js';
import { scanOf } from './scan-routes.js';

const FIRST_POSITION: HistoryPosition = { revision: 0, index: 0 };

interface ErasureRouteTargets {
  readonly replica: Pick<ReplicaApi, 'refusalOf' | 'status'>;
  readonly requesters: Pick<RequesterCache, 'forToken'>;
}

export async function postErase(
  call: HttpCall<{ readonly reason?: string; readonly dry_run?: boolean; readonly force?: boolean }>,
  targets: ErasureRouteTargets,
): Promise<HttpResponse> {
  const { reason = '', dry_run: isDryRun = false, force = false } = call.body;
  const target = readErasureTarget(fieldsOf(call.body));
  if (force && target.type !== 'job') rejectField('force', 'applies only to a job');
  if (!reason.isWellFormed()) rejectField('reason', 'is not valid Unicode');
  const reasonOf = (headerReason: string): string => {
    if (reason !== '' && headerReason !== '') rejectField('reason', 'cannot be combined with Kvd-Reason');
    return reason || headerReason;
  };
  const mutate = prepareMutation(call, reasonOf);
  if (isDryRun) return dryRun(call, targets, target, force);
  // The state machine refuses a token that may not erase the job itself.
  if (target.type !== 'job' || targets.replica.refusalOf(erasePermissions(target), call.token) !== null)
    return mutate({ type: 'erase', target });

  const { relatives, isPartial } = await findJobRelatives(versionReaderOf(call, targets), target);
  for (const relative of relatives) checkPermission(call, targets, relative.target);
  const insistence = force && supports(await call.clusterVersion(), 'due-compensations') ? { force } : {};
  const results: Extract<SuccessResult, { type: 'erased' }>[] = [];
  const collect: ResultRenderer = (result) => {
    if (result.type === 'erased') results.push(result);
    return jsonResponse(200, {});
  };
  const mutateRelative = prepareMutation(call, reasonOf, false);
  /** Erases the relatives that apply cannot find, from this range of revisions. Returns the first failure. */
  const eraseUnlinked = async (after: Revision, through: Revision): Promise<HttpResponse | null> => {
    for (const relative of relatives) {
      if (relative.isLinked || relative.revision <= after || relative.revision > through) continue;
      const response = await mutateRelative(
        { type: 'erase', target: relative.target, ...insistence },
        collect,
      );
      if (response.status !== 200) return response;
    }
    return null;
  };

  // A retry may find the relatives of a new job with the same id. So those that are newer than the first attempt are
  // erased only once the job's own erasure, which is applied once, has turned out to be newer still.
  const firstAttempt = await revisionOfFirstAttempt(call);
  if (!force && firstAttempt === Number.POSITIVE_INFINITY)
    await checkNoCompensationDue(versionReaderOf(call, targets), [
      target,
      ...relatives.map((each) => each.target),
    ]);
  const response =
    (await eraseUnlinked(0, firstAttempt)) ??
    (await mutate({ type: 'erase', target, ...insistence }, collect));
  const own = results.at(-1);
  if (response.status !== 200 || own === undefined) return response;
  const failure = await eraseUnlinked(firstAttempt, own.revision);
  const erased = results.reduce((sum, result) => sum + result.erased, 0);
  return (
    failure ?? jsonResponse(200, { ...resultJson(own), erased, ...(isPartial && { childrenUnknown: true }) })
  );
}

function checkPermission(call: HttpCall, { replica }: ErasureRouteTargets, target: ErasureTarget): void {
  const refusal = replica.refusalOf(erasePermissions(target), call.token);
  if (refusal !== null) throw new KvdError(refusal.code, refusal.message);
}

/** Reads with the replica's own token, because a token that may erase need not be allowed to read. */
function versionReaderOf(call: HttpCall, { requesters }: ErasureRouteTargets): VersionReader {
  const requester = requesters.forToken(INTERNAL_TOKEN);
  const { socket } = call.request;
  const read = { timeoutMs: call.timeoutMs, consistency: 'linearizable' } as const;
  const readHistory = async (range: KeyRange, start: HistoryPosition): Promise<HistoryPage> => {
    const request = { type: 'history', ...read, ...range, start, limit: 0 } as const;
    return expectResponse(await requester.request(request, socket), 'history');
  };
  return {
    async get(key) {
      const request = { type: 'get', ...read, key, revision: 0 } as const;
      return expectResponse(await requester.request(request, socket), 'entry').entry ?? undefined;
    },
    async *current(range) {
      for (let from: Uint8Array | null = range.from; from !== null;) {
        const page: ScanPage = expectResponse(
          await requester.request(scanOf(call, { ...range, from }), socket),
          'page',
        );
        yield* page.entries;
        from = page.next;
      }
    },
    async *former(range) {
      for (let start: HistoryPosition | null = FIRST_POSITION; start !== null;) {
        const page: HistoryPage = await readHistory(range, start);
        for (const { events } of page.revisions) yield* events.flatMap(({ previous }) => previous ?? []);
        start = page.next;
      }
    },
    compactRevision: async (range) => (await readHistory(range, FIRST_POSITION)).compactRevision,
  };
}

/** Counts the keys that the erasure would delete. It fails as the erasure would for want of a permission. */
async function dryRun(
  call: HttpCall,
  targets: ErasureRouteTargets,
  target: ErasureTarget,
  force: boolean,
): Promise<HttpResponse> {
  // A linearizable read brings this replica's permissions up to date.
  await call.clusterVersion();
  checkPermission(call, targets, target);
  const refusal = partialObjectRefusal(target);
  if (refusal !== null) return httpErrorResponse('KVD_BAD_REQUEST', refusal);
  const covered = [target];
  const relatives =
    target.type === 'job' ? (await findJobRelatives(versionReaderOf(call, targets), target)).relatives : [];
  for (const relative of relatives) {
    checkPermission(call, targets, relative.target);
    covered.push(relative.target);
  }
  if (!force) await checkNoCompensationDue(versionReaderOf(call, targets), covered);
  // A token that may erase need not be allowed to read. The real erasure would tell it the same number.
  const requester = targets.requesters.forToken(INTERNAL_TOKEN);
  let wouldErase = 0;
  let revision: Revision = 0;
  for (const { from: first, to } of covered.flatMap(rangesOfErasure)) {
    for (let from: Uint8Array | null = first; from !== null;) {
      const scan = scanOf(call, { from, to, revision, keysOnly: true, countOnly: true });
      const page = expectResponse(await requester.request(scan, call.request.socket), 'page');
      wouldErase += page.count;
      revision = page.revision;
      from = page.next;
    }
  }
  if (wouldErase <= DELETE_RANGE_KEYS_MAX) return jsonResponse(200, { wouldErase, revision });
  return httpErrorResponse(
    'KVD_TOO_LARGE',
    `this covers ${wouldErase} keys, and one erasure deletes at most ${DELETE_RANGE_KEYS_MAX}: delete the keys in parts, then erase them`,
  );
}

export async function listErasures(call: HttpCall, { replica }: ErasureRouteTargets): Promise<void> {
  const { query } = call;
  const limit = query.limit() || Number.POSITIVE_INFINITY;
  const readPage = async (after: number): Promise<ErasuresPage> =>
    (await call.read('erasures', { type: 'erasures', after, limit: 0 })).page;
  const firstPage = await readPage(query.integer('after') ?? 0);
  const { clusterId } = replica.status();
  await sendJsonLines(call, null, async function* () {
    let remaining = limit;
    // A page may be empty, because it has only the erasures that the token may see.
    for (let page = firstPage; ; page = await readPage(page.next)) {
      const { erasures, members } = page;
      yield erasures.slice(0, remaining).map((erasure) => erasureStatusJson(erasure, clusterId, members));
      remaining -= erasures.length;
      if (page.next === null || remaining <= 0) return;
    }
  });
}
