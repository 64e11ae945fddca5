/** Builds Go programs for tests, once for each machine. Sources and binaries stay outside the repository. */
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';

const CACHE = path.join(process.env.XDG_CACHE_HOME ?? path.join(homedir(), '.cache'), 'kvd-test');
/** Includes Go's default installation directory, which is not on every shell's PATH. */
const env = { ...process.env, PATH: `${process.env.PATH}${path.delimiter}/usr/local/go/bin` };

/** Value for a test's `skip` option. */
export const NO_GO = spawnSync('go', ['version'], { env }).status === 0 ? false : 'Go is not installed';

/**
 * Returns the path of the binary `name`, which `go install ARGS…` builds in a directory with the given files.
 *
 * @throws Error with the compiler's output if the build fails
 */
export function goProgram(
  name: string,
  args: readonly string[],
  files: Readonly<Record<string, string>> = {},
): string {
  const digest = createHash('sha256')
    .update(JSON.stringify([args, files]))
    .digest('hex');
  const program = path.join(CACHE, digest.slice(0, 16), name);
  if (existsSync(program)) return program;
  mkdirSync(path.dirname(program), { recursive: true });
  const cwd = mkdtempSync(`${program}-`);
  try {
    for (const [file, text] of Object.entries(files)) writeFileSync(path.join(cwd, file), text);
    execFileSync('go', ['install', ...args], { cwd, env: { ...env, GOBIN: cwd }, stdio: 'pipe' });
    renameSync(path.join(cwd, name), program);
  } finally {
    rmSync(cwd, { recursive: true });
  }
  return program;
}
