/** Starts the child process that can check the key-value state as well as the log (verify-main.ts). */
import { fileURLToPath } from 'node:url';
import {
  type StorePart,
  type VerificationResult,
  type DiskWaitOptions,
  assertDiskResponds,
  runVerifier,
  verifyWith,
  type VerifyOptions,
} from '@kvd/log-directory';
import { damaged, StoreError } from '@kvd/storage';

/** The compiled file, even when this module runs from source. */
const VERIFIER = fileURLToPath(new URL('../../dist/verify/verify-main.js', import.meta.url));

/**
 * Verifies parts, retrying until there is a verdict.
 * @throws DirectoryError locked; StoreError: the disk failed for a reason other than damage
 */
export function verifyInChild(
  directory: string,
  parts: readonly StorePart[],
  waitOptions?: DiskWaitOptions,
  options?: VerifyOptions,
): Promise<VerificationResult> {
  return verifyWith(VERIFIER, directory, parts, waitOptions, options);
}

/**
 * Verifies the table checksums of a state that is in use, at low priority. `signal` aborts it.
 * @throws StoreError damaged; any other: the check could not run
 */
export async function checkTablesInChild(directory: string, signal: AbortSignal): Promise<void> {
  const { reports, reason } = await runVerifier(VERIFIER, directory, 'tables', ['state'], { signal });
  const verdict = reports.find(({ kind }) => kind !== undefined);
  if (verdict === undefined) throw new StoreError('io', `the check of the tables ended early (${reason})`);
  if (verdict.kind !== 'damaged') return;
  await assertDiskResponds(directory, { signal });
  throw damaged(`state/: ${verdict.reason}`);
}
