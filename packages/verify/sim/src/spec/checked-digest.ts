/**
 * Records which specification has passed all model checks, so that the test suites need not repeat them.
 *
 * A model check runs no code of kvd, and is deterministic. So its verdict depends only on what the digest covers: the modules and
 * configurations in spec/, the list of the checks, and the release of TLC.
 */
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { MODEL_CHECK_SETTINGS } from './model-checks.js';
import { JAR_SHA256, SPEC_DIRECTORY } from './tlc.js';

const RECORD = 'checked.sha256';

export function specificationDigest(directory = SPEC_DIRECTORY): string {
  const files = fs
    .readdirSync(directory)
    .filter((name) => /\.(tla|cfg)$/.test(name))
    .sort()
    .map((name) => [name, fs.readFileSync(path.join(directory, name), 'utf8')]);
  return createHash('sha256')
    .update(JSON.stringify([files, MODEL_CHECK_SETTINGS, JAR_SHA256]))
    .digest('hex');
}

/** True if the specification is the one that has passed. */
export function isChecked(directory = SPEC_DIRECTORY): boolean {
  const file = path.join(directory, RECORD);
  return fs.existsSync(file) && fs.readFileSync(file, 'utf8').trim() === specificationDigest(directory);
}

/** Take `digest` before the checks begin, so that a change during them is not recorded as checked. */
export function recordChecked(digest: string, directory = SPEC_DIRECTORY): void {
  fs.writeFileSync(path.join(directory, RECORD), `${digest}\n`);
}
