/**
 * A client for reading and changing a cluster's tokens and permissions, over HTTP. If the admin token is lost, it can
 * also be reset through a file in a replica's data directory.
 */
import {
  ADMIN_RECOVERY_FILE,
  type AdminRecoveryRequest,
  type AdminRecoveryResponse,
  type JsonFields,
  TOKEN_PREFIX,
  tokenHeaders,
  type TokenId,
} from '@kvd/store-protocol';
import { randomBytes, randomUUID } from 'node:crypto';
import { chownSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fsErrorReason, refused, unavailable, usage } from '../errors.js';
import { fieldsIn, parseObject } from '../http.js';
import { requestCluster, type ClusterAccess } from '../replicas.js';
import { pollUntil } from '../stop.js';

export function newToken(): string {
  return `${TOKEN_PREFIX}${randomBytes(32).toString('base64url')}`;
}

/** A retried change is applied only once, because all attempts share one idempotency key. */
export function changeAuth(access: ClusterAccess, body: unknown): Promise<JsonFields> {
  return requestCluster(access, parseObject, 'POST', '/v1/auth', body, { 'idempotency-key': randomUUID() });
}

/**
 * Returns the authentication status. With `list`, an admin also gets the list of tokens. `token` overrides the token
 * that kvctl sends.
 */
export function fetchAuthStatus(access: ClusterAccess, list = false, token = ''): Promise<JsonFields> {
  return requestCluster(
    access,
    parseObject,
    'GET',
    list ? '/v1/auth?tokens=true' : '/v1/auth',
    undefined,
    tokenHeaders(token),
  );
}

/**
 * Resets the secret of the `admin` token. Writes a request file into the data directory of a replica that runs on this
 * machine, and waits for the replica to answer in the same file. `id` is the hash of the new secret.
 * @throws CliError usage, refused, unavailable
 */
export async function recoverAdmin(dataDirectory: string, id: TokenId, timeoutMs: number): Promise<void> {
  const file = path.join(dataDirectory, ADMIN_RECOVERY_FILE);
  try {
    const { uid, gid } = statSync(path.join(dataDirectory, 'identity.json'));
    writeFileSync(file, JSON.stringify({ id } satisfies AdminRecoveryRequest), { mode: 0o600 });
    // If kvctl runs as root, give the file to the owner of the data directory, so that kvd can read and write it.
    if (process.getuid?.() === 0) chownSync(file, uid, gid);
  } catch (error) {
    throw usage(`${dataDirectory} is not the data directory of a replica: ${fsErrorReason(error)}`);
  }
  // kvd writes its response into the file. An incomplete response parses as having no fields.
  const readResponse = (): Partial<AdminRecoveryResponse> => fieldsIn(readFileSync(file, 'utf8'));
  await pollUntil(timeoutMs, () => readResponse().refused !== undefined);
  // `refused` is absent until kvd responds, empty on success, and otherwise the reason for the rejection.
  const reason = readResponse().refused;
  rmSync(file, { force: true });
  if (reason === undefined)
    throw unavailable(
      'no response: a replica must be running on this directory, and its cluster must have a leader',
    );
  if (reason !== '') throw refused(reason);
}
