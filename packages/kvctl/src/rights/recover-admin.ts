/** Asks for a new admin token as the owner of a replica's machine (tokens.ts in @kvd/protocol). */
import { OWNER_REQUEST_FILE, type OwnerAnswer, type OwnerRequest, type TokenId } from '@kvd/protocol';
import { chownSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { reasonOf, refused as refusal, unavailable, usage } from '../errors.js';
import { parseObject } from '../http.js';

const POLL_MS = 100;

/**
 * Gives the token `admin` another secret, through the data directory of a replica that runs on this machine.
 * @throws CliError usage, refused, unavailable
 */
export async function recoverAdmin(dataDirectory: string, id: TokenId, timeoutMs: number): Promise<void> {
  const file = path.join(dataDirectory, OWNER_REQUEST_FILE);
  const request: OwnerRequest = { id };
  try {
    const { uid, gid } = statSync(path.join(dataDirectory, 'identity.json'));
    writeFileSync(file, JSON.stringify(request), { mode: 0o600 });
    // kvd may run as another user than root.
    if (process.getuid?.() === 0) chownSync(file, uid, gid);
  } catch (error) {
    throw usage(`${dataDirectory} is not the data directory of a replica: ${reasonOf(error)}`);
  }
  const reason = await answerIn(file, timeoutMs);
  if (reason !== '') throw refusal(reason);
}

/** Waits for kvd to write its answer into the file, and removes it. Returns why not, or an empty text. */
async function answerIn(file: string, timeoutMs: number): Promise<string> {
  const deadlineMs = performance.now() + timeoutMs;
  for (;;) {
    const { refused } = answerOf(readFileSync(file, 'utf8'));
    const isLate = performance.now() > deadlineMs;
    if (refused !== undefined || isLate) rmSync(file, { force: true });
    if (refused !== undefined) return refused;
    if (isLate)
      throw unavailable('no answer: a replica has to run on this directory, and its cluster needs a leader');
    await sleep(POLL_MS);
  }
}

function answerOf(text: string): Partial<OwnerAnswer> {
  try {
    return parseObject(text);
  } catch {
    // kvd is writing it.
    return {};
  }
}
