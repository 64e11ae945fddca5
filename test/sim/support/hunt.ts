/** Tests that a planted bug is found, and prints how many seeds and how much CPU time that took. */
import { type Bug, findExposingSeed } from '@kvd/sim';
import type { Test } from 'tap';
import { say } from './say.js';

const SEEDS_MAX = 2000;

export function mustBeFound(t: Test, bug: Bug): void {
  t.test(`${bug.name}: ${bug.title}`, { timeout: 1_800_000 }, async (t) => {
    const began = process.cpuUsage();
    const { seed, seeds, violation } = await findExposingSeed(bug, SEEDS_MAX);
    const { user, system } = process.cpuUsage(began);
    const seconds = ((user + system) / 1e6).toFixed(1);
    say(
      `${bug.name.padEnd(26)}${String(seeds).padStart(5)} seeds (${seed})  ${seconds.padStart(6)} s  ${violation?.rule}`,
    );
    t.comment(`${violation?.rule}: ${violation?.message}`);
    t.ok(seed !== null, `found within ${SEEDS_MAX} seeds`);
    t.not(violation?.rule, 'exception', 'found by an invariant checker, not by a crash of the planted code');
  });
}
