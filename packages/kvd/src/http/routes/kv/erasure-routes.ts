/**
 * POST /v1/erase erases keys, a job or a journal entry, with all their past values. GET /v1/erasures lists the
 * erasures as JSON lines, each with the members that have purged it from their files. See docs/PERSONAL-DATA.md.
 */
import {
  type ErasuresPage,
  erasureStatusJson,
  type ErasureTarget,
  INTERNAL_TOKEN,
  NO_ORIGIN,
  rangesOfErasure,
  readErasureTarget,
  rejectField,
  requiredPermissionsOfCommand,
  type Revision,
} from '@kvd/protocol';
import type { ReplicaApi } from '@kvd/replica';
import { DELETE_RANGE_KEYS_MAX } from '@kvd/state';
import type { RequesterCache } from '../../../requests/requester-cache.js';
import { expectResponse, type HttpCall } from '../../call.js';
import { sendJsonLines } from '../../json-lines.js';
import { prepareMutation } from '../../mutations.js';
import { type HttpResponse, httpErrorResponse, jsonResponse } from '../../respond.js';
import { scanOf } from './scan-routes.js';

interface ErasureRouteTargets {
  readonly replica: Pick<ReplicaApi, 'refusalOf' | 'status'>;
  readonly requesters: Pick<RequesterCache, 'forToken'>;
}

export async function postErase(call: HttpCall, targets: ErasureRouteTargets): Promise<HttpResponse> {
  const fields = await call.fields();
  const target = readErasureTarget(fields);
  const reason = fields.has('reason') ? fields.take('reason') : '';
  if (typeof reason !== 'string' || !reason.isWellFormed()) rejectField('reason', 'must be a string');
  const isDryRun = fields.has('dry_run') ? fields.take('dry_run') : false;
  if (typeof isDryRun !== 'boolean') rejectField('dry_run', 'must be true or false');
  fields.end('key, prefix, queue and job, journal and index, reason, dry_run');
  const mutate = prepareMutation(call, (headerReason) => {
    if (reason !== '' && headerReason !== '') rejectField('reason', 'cannot be combined with Kvd-Reason');
    return reason || headerReason;
  });
  return isDryRun ? dryRun(call, targets, target) : mutate({ type: 'erase', target });
}

/** Counts the keys that the erasure would delete. It fails as the erasure would for want of a permission or version. */
async function dryRun(
  call: HttpCall,
  { replica, requesters }: ErasureRouteTargets,
  target: ErasureTarget,
): Promise<HttpResponse> {
  // This request requires the same cluster version as an erasure.
  await call.read('cluster-version', { type: 'cluster-version' });
  const permissions = requiredPermissionsOfCommand({ type: 'erase', origin: NO_ORIGIN, target });
  const refusal = replica.refusalOf(permissions, call.token);
  if (refusal !== null) return httpErrorResponse(refusal.code, refusal.message);
  // A token that may erase need not be allowed to read. The real erasure would tell it the same number.
  const requester = requesters.forToken(INTERNAL_TOKEN);
  let wouldErase = 0;
  let revision: Revision = 0;
  for (const { from: first, to } of rangesOfErasure(target)) {
    for (let from: Uint8Array | null = first; from !== null; ) {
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
  const query = call.query('after', 'limit');
  const limit = query.limit() || Number.POSITIVE_INFINITY;
  const readPage = async (after: number): Promise<ErasuresPage> =>
    (await call.read('erasures', { type: 'erasures', after, limit: 0 })).page;
  const firstPage = await readPage(query.integer('after', 0) ?? 0);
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
