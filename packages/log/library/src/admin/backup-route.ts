/** GET /v1/snapshot, which streams the bytes of `log.backup()`. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { COMMON_HEADERS, STALLED_RESPONSE_MS } from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { clearInterval, setInterval } from '@kvd/socket';
import { pathOf, timeoutOf } from './request.js';

/** kvctl gives up on a replica that is silent for a second more than its timeout allows. */
const PROCESSING_INTERVAL_MS = 500;

/** If the stream fails, the connection is closed, so the caller sees that the backup is incomplete. @throws KvdError */
export async function sendBackup(
  replica: MachineReplica,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const backup = await beginBackup(replica, request, response);
  // A backup keeps its snapshot on disk, so a caller that stops reading must not keep it for ever.
  response.setTimeout(STALLED_RESPONSE_MS, () => response.destroy());
  response.writeHead(200, { ...COMMON_HEADERS, 'Content-Type': 'application/octet-stream' });
  await pipeline(backup, response);
}

/**
 * The machine may need minutes for its snapshot. Meanwhile, interim responses (102) show that the replica is alive. Only
 * a caller that asks for them gets them, because some, such as Python's http.client, take one for an empty final response.
 */
async function beginBackup(
  replica: MachineReplica,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<Readable> {
  const disconnected = new AbortController();
  response.once('close', () => disconnected.abort());
  const options = { stale: isStale(request), timeoutMs: timeoutOf(request), signal: disconnected.signal };
  const timer = setInterval(() => {
    if (wantsInterimResponses(request)) response.writeProcessing();
  }, PROCESSING_INTERVAL_MS);
  return replica.backup(options).finally(() => clearInterval(timer));
}

function wantsInterimResponses({ httpVersion, headers }: IncomingMessage): boolean {
  const preferences = String(headers['prefer'] ?? '').split(',');
  return httpVersion !== '1.0' && preferences.some((each) => each.trim().toLowerCase() === 'processing');
}

/** A bound on the staleness gets a linearizable backup, which meets every bound. */
function isStale(request: IncomingMessage): boolean {
  const query = (request.url ?? '').slice(pathOf(request).length + 1);
  if (/^(|consistency=linearizable|max_staleness_ms=\d+)$/.test(query)) return false;
  if (query === 'consistency=stale') return true;
  throw new KvdError(
    'KVD_BAD_REQUEST',
    'this is a kvd/log cluster: the query must be consistency=linearizable, consistency=stale or max_staleness_ms=N',
  );
}
