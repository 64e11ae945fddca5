/** Serves /v1/leases: grants, renews, shows, lists and revokes leases. */
import { type HttpResponse, jsonResponse } from '@kvd/host';
import { KvdError, type LeaseId, leaseJson, type LeasesPage } from '@kvd/store-protocol';
import type { HttpCall } from '../call.js';
import { sendJsonLines } from '../json-lines.js';
import { prepareMutation, sendIdempotent } from '../mutations.js';
import { leaseOf } from '../query.js';

/** The values of the second argument of `leaseJson()`. */
const WITH_KEYS = true;
const WITHOUT_KEYS = false;

/** POST /v1/leases {"ttlMs":N}, with "lease":"ID" to choose the id. */
export function grantLease(
  call: HttpCall<{ readonly ttlMs: number; readonly lease?: string }>,
): Promise<HttpResponse> {
  const { ttlMs, lease } = call.body;
  return prepareMutation(call)({
    type: 'lease-grant',
    ttlMs,
    ...(lease !== undefined && { id: BigInt(leaseOf(lease)) }),
  });
}

/** GET /v1/leases: one line per lease, without its keys. */
export async function listLeases(call: HttpCall): Promise<void> {
  const firstPage = await readLeases(call, { after: 0 });
  async function* lines(): AsyncGenerator<readonly object[]> {
    for (let page = firstPage; ;) {
      yield page.leases.map((lease) => leaseJson(lease, WITHOUT_KEYS));
      const last = page.leases.at(-1);
      if (!page.more || last === undefined) return;
      page = await readLeases(call, { after: last.lease });
    }
  }
  if (call.request.httpVersionMinor > 0) return sendJsonLines(call, firstPage.revision, lines);
  // An HTTP/1.0 client needs the response length first. The lines are buffered, because generating them again would
  // show smaller remaining TTLs.
  const pages: (readonly object[])[] = [];
  for await (const page of lines()) pages.push(page);
  return sendJsonLines(call, firstPage.revision, () => pages);
}

/** GET /v1/leases/ID: one lease with its keys. */
export async function showLease(call: HttpCall): Promise<HttpResponse> {
  const id = leaseOf(call.rawKey);
  const { leases, more } = await readLeases(call, { lease: id });
  const [lease] = leases;
  if (lease === undefined) {
    const message = `lease ${id} has expired, was revoked or never existed`;
    throw new KvdError('KVD_LEASE_NOT_FOUND', message);
  }
  // `more` means that the lease has more keys than are listed.
  return jsonResponse(200, { ...leaseJson(lease, WITH_KEYS), ...(more ? { more } : {}) });
}

/** DELETE /v1/leases/ID: revokes the lease and deletes its keys. */
export function revokeLease(call: HttpCall): Promise<HttpResponse> {
  const lease = leaseOf(call.rawKey);
  return prepareMutation(call)({ type: 'lease-revoke', lease });
}

/** POST /v1/leases/ID/keep-alive. */
export function keepLeaseAlive(call: HttpCall): Promise<HttpResponse> {
  return sendIdempotent(call, { type: 'lease-keep-alive', lease: leaseOf(call.rawKey) });
}

/** Reads either the one lease with the id `lease`, or a page of the leases with ids above `after`. */
function readLeases(
  call: HttpCall,
  { lease = 0, after = 0 }: { readonly lease?: LeaseId; readonly after?: LeaseId },
): Promise<LeasesPage> {
  return call.read('leases', {
    type: 'leases',
    ...call.query.consistency(),
    lease,
    after,
  });
}
