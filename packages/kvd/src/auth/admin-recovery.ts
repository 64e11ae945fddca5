/**
 * Admin token recovery: serves requests for a new admin token that the machine's owner writes to a file in the data
 * directory (tokens.ts in @kvd/protocol).
 */
import { readFile, writeFile } from 'node:fs/promises';
import path from 'node:path';
import {
  NO_ORIGIN,
  OWNER_REQUEST_FILE,
  type OwnerRequest,
  type OwnerResponse,
  type Response,
} from '@kvd/protocol';
import type { Trace } from '@kvd/replica';
import * as v from 'valibot';
import type { Requester } from '../requests/requester.js';
import { every, systemClock, type Timer } from '../time/clock.js';
import { onlyOnce, WHO_AM_I } from './auth-requests.js';

const POLL_MS = 1_000;

const REQUEST: v.GenericSchema<OwnerRequest> = v.object({
  id: v.pipe(v.string(), v.regex(/^[0-9a-f]{32}$/)),
});

/** Starts polling for requests. The requester has the replica's own permissions. */
export function watchAdminRecovery(dataDirectory: string, requester: Requester, trace: Trace): Timer {
  const file = path.join(dataDirectory, OWNER_REQUEST_FILE);
  return every(systemClock, POLL_MS, async () => {
    try {
      const refused = await carryOut(v.parse(REQUEST, JSON.parse(await readFile(file, 'utf8'))), requester);
      if (refused === null) return;
      trace.event('warn', 'admin-token-recovered', { refused });
      await writeFile(file, JSON.stringify({ refused } satisfies OwnerResponse));
    } catch {
      // There is no request, or kvctl is writing it.
    }
  });
}

/**
 * Returns why the request was rejected, or an empty string on success. Null means no response yet; it will be retried.
 */
async function carryOut({ id }: OwnerRequest, requester: Requester): Promise<string | null> {
  const now = await requester.request(WHO_AM_I);
  if (now.type !== 'auth') return refusalIn(now);
  if (!now.report.enabled) return 'rights are off, so nobody needs a token';
  const enable = { type: 'auth-enable', origin: NO_ORIGIN, name: 'admin', token: id } as const;
  return refusalIn(await requester.request(onlyOnce(Buffer.from(`recover ${id}`), enable)));
}

/** Returns null if there was no response. */
function refusalIn(response: Response): string | null {
  if (response.type === 'error') return response.code === 'KVD_LEVEL_TOO_LOW' ? response.message : null;
  return response.type === 'result' && response.result.type === 'error' ? response.result.message : '';
}
