/**
 * Admin token recovery, for when the admin token is lost. Someone with access to the machine runs kvctl, which writes
 * the id of a new token to a file in the data directory (tokens.ts in @kvd/store-protocol). The daemon polls that
 * file, registers the id as the token named `admin`, and overwrites the file with the response.
 */
import { readFile, writeFile } from 'node:fs/promises';
import {
  NO_ORIGIN,
  ADMIN_RECOVERY_FILE,
  type AdminRecoveryRequest,
  type AdminRecoveryResponse,
  type Response,
} from '@kvd/store-protocol';
import type { Trace } from '@kvd/store-service';
import { every, systemClock, type Timer } from '@kvd/host';
import type { Requester } from '../requests/requester.js';
import { idempotentWrite, WHO_AM_I } from './auth-requests.js';
import path from 'node:path';
import * as v from 'valibot';

const POLL_MS = 1_000;

const REQUEST: v.GenericSchema<AdminRecoveryRequest> = v.object({
  id: v.pipe(v.string(), v.regex(/^[0-9a-f]{32}$/)),
});

/** Starts polling for requests. The requester has the replica's own permissions. */
export function watchAdminRecovery(dataDirectory: string, requester: Requester, trace: Trace): Timer {
  const file = path.join(dataDirectory, ADMIN_RECOVERY_FILE);
  return every(systemClock, POLL_MS, async () => {
    try {
      const request = v.parse(REQUEST, JSON.parse(await readFile(file, 'utf8')));
      const outcome = await recoverAdminToken(request, requester);
      if (outcome.type === 'pending') return;
      // The reason for a refusal. Empty means success.
      const refused = outcome.type === 'refused' ? outcome.reason : '';
      trace.event('warn', 'admin-token-recovered', { refused });
      await writeFile(file, JSON.stringify({ refused } satisfies AdminRecoveryResponse));
    } catch {
      // There is no request, or kvctl is writing it.
    }
  });
}

/** `pending`: there was no response yet, so the request is retried at the next poll. */
type Outcome =
  | { readonly type: 'done' }
  | { readonly type: 'refused'; readonly reason: string }
  | { readonly type: 'pending' };

async function recoverAdminToken({ id }: AdminRecoveryRequest, requester: Requester): Promise<Outcome> {
  const current = await requester.request(WHO_AM_I);
  if (current.type !== 'auth') return outcomeOf(current);
  if (!current.report.enabled)
    return { type: 'refused', reason: 'authentication is disabled, so no token is needed' };
  // With authentication already enabled, this command sets the admin token. NO_ORIGIN: it has no client session.
  const enable = { type: 'auth-enable', origin: NO_ORIGIN, name: 'admin', token: id } as const;
  return outcomeOf(await requester.request(idempotentWrite(Buffer.from(`recover ${id}`), enable)));
}

/** A rejected command is final. Other errors are retried. */
function outcomeOf(response: Response): Outcome {
  if (response.type === 'error') return { type: 'pending' };
  if (response.type === 'result' && response.result.type === 'error')
    return { type: 'refused', reason: response.result.message };
  return { type: 'done' };
}
