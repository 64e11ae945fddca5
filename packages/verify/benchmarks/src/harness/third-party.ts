/**
 * The libraries that kvd is compared with. They are the dependencies of `third-party/` and `third-party/workflows/`,
 * packages outside the workspace that are installed on first use, so building and testing kvd does not install them. Their
 * type declarations are therefore unavailable: each caller declares the part of the API that it uses.
 */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Sandbox } from './sandbox.js';

const DIRECTORY = fileURLToPath(new URL('../../third-party', import.meta.url));
/** The workflow engines have a package of their own, because Restate's server is large. */
export const WORKFLOW_ENGINES_DIRECTORY = path.join(DIRECTORY, 'workflows');
/** Contains the hash of the lockfile that was installed. */
const STAMP_FILE = 'node_modules/.installed';
const INSTALL_TIMEOUT_MS = 300_000;

export const requireThirdParty = createRequire(path.join(DIRECTORY, 'package.json'));
export const requireWorkflowEngine = createRequire(path.join(WORKFLOW_ENGINES_DIRECTORY, 'package.json'));

/** @throws Error if the installation fails */
export async function installThirdParty(sandbox: Sandbox, directory = DIRECTORY): Promise<void> {
  const lockfile = readFileSync(path.join(directory, 'pnpm-lock.yaml'));
  const hash = createHash('sha256').update(lockfile).digest('hex');
  const stamp = path.join(directory, STAMP_FILE);
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === hash) return;
  console.error('installing the third-party libraries');
  const flags = ['--ignore-workspace', '--ignore-scripts', '--frozen-lockfile'];
  await sandbox.run('npx', ['--yes', 'pnpm@12', '--dir', directory, 'install', ...flags], INSTALL_TIMEOUT_MS);
  writeFileSync(stamp, hash);
}
