/** Identifies the release of kvd that is running. */
import { readFileSync } from 'node:fs';

/** The version and commit, as written by the build. */
export function buildVersion(): string {
  return readFileSync(new URL('../../../../bin/dist/version', import.meta.url), 'utf8').trim();
}
