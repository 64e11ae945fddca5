/**
 * The libraries that kvd is compared with. They are the dependencies of `third-party/`, a package outside the workspace
 * that is installed on first use, so building and testing kvd does not install them. Their type declarations are
 * therefore unavailable: each caller declares the part of the API that it uses.
 */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Sandbox } from './sandbox.js';

const DIRECTORY = fileURLToPath(new URL('../../third-party', import.meta.url));
/** Contains the hash of the lockfile that was installed. */
const STAMP_FILE = path.join(DIRECTORY, 'node_modules/.installed');
const INSTALL_TIMEOUT_MS = 300_000;

export const requireThirdParty = createRequire(path.join(DIRECTORY, 'package.json'));

/** @throws Error if the installation fails */
export async function installThirdParty(sandbox: Sandbox): Promise<void> {
  const lockfile = readFileSync(path.join(DIRECTORY, 'pnpm-lock.yaml'));
  const hash = createHash('sha256').update(lockfile).digest('hex');
  if (existsSync(STAMP_FILE) && readFileSync(STAMP_FILE, 'utf8') === hash) return;
  console.error('installing the third-party libraries');
  const flags = ['--ignore-workspace', '--ignore-scripts', '--frozen-lockfile'];
  await sandbox.run('npx', ['--yes', 'pnpm@12', '--dir', DIRECTORY, 'install', ...flags], INSTALL_TIMEOUT_MS);
  writeFileSync(STAMP_FILE, hash);
}
