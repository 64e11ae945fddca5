import { execFileSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { EXTENDED_SEEDS_FROM } from '@kvd/sim';

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));

/**
 * The first seed. It is among those whose runs have bounded stale reads, and often sites. Outside a git repository
 * it is a constant.
 */
export function firstSeed(): number {
  const given = process.env['KVD_SIM_FROM'];
  if (given !== undefined) return Number(given);
  try {
    const hash = execFileSync('git', ['rev-parse', 'HEAD'], { cwd: ROOT, encoding: 'utf8', stdio: 'pipe' });
    return EXTENDED_SEEDS_FROM + Number.parseInt(hash.slice(0, 8), 16);
  } catch {
    return EXTENDED_SEEDS_FROM;
  }
}
