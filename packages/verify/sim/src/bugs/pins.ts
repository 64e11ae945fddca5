/**
 * A *pin* is the seed that exposes a planted bug. The pins are in test/pins, with one file for each test file.
 *
 * A test runs only that seed, so its time is fixed, and a pin that is missing or stale fails it. `npm run test:pin` sets
 * KVD_UPDATE_PINS=1, with which the test searches for a new seed in that case, and saves it at once.
 */
import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const DIRECTORY = fileURLToPath(new URL('../../../../../test/pins', import.meta.url));

export interface PinnedBug {
  readonly name: string;
  /** The seeds that a search tries. By default, the first is 1 and they are consecutive. */
  readonly search: { readonly count: number; readonly first?: number; readonly step?: number };
  /** Matches the violation that the bug must cause. */
  readonly expected: RegExp;
  /** Runs a seed with the bug planted. Resolves with the violation, if there is one. */
  run(seed: number): Promise<string | undefined>;
}

export class Pins {
  private readonly file: string;

  constructor(
    name: string,
    directory = DIRECTORY,
    private readonly mayUpdate = process.env['KVD_UPDATE_PINS'] === '1',
  ) {
    this.file = path.join(directory, `${name}.json`);
  }

  /**
   * Resolves with the seed and the violation that the bug causes with it.
   * @throws Error if the pin is missing or stale, or if an update finds no seed
   */
  async expose(bug: PinnedBug): Promise<string> {
    const pin = this.read()[bug.name];
    const violation = pin === undefined ? undefined : await bug.run(pin);
    if (isExpected(bug, violation)) return `seed ${pin}: ${violation}`;
    if (this.mayUpdate) return this.pinAgain(bug);
    const problem =
      pin === undefined ? 'has no pin' : `has a stale pin: seed ${pin} gives ${violation ?? 'no violation'}`;
    throw new Error(`"${bug.name}" ${problem}. Run npm run test:pin, and commit test/pins`);
  }

  private async pinAgain(bug: PinnedBug): Promise<string> {
    const { count, first = 1, step = 1 } = bug.search;
    for (let seed = first; seed < first + count * step; seed += step) {
      const violation = await bug.run(seed);
      if (!isExpected(bug, violation)) continue;
      this.save(bug.name, seed);
      return `seed ${seed}: ${violation}`;
    }
    throw new Error(`none of ${count} seeds gives a violation that matches ${bug.expected}`);
  }

  private read(): Record<string, number> {
    return fs.existsSync(this.file) ? JSON.parse(fs.readFileSync(this.file, 'utf8')) : {};
  }

  private save(name: string, seed: number): void {
    const pins = Object.entries({ ...this.read(), [name]: seed }).sort(([a], [b]) => (a < b ? -1 : 1));
    fs.writeFileSync(this.file, `${JSON.stringify(Object.fromEntries(pins), null, 2)}\n`);
  }
}

function isExpected({ expected }: PinnedBug, violation: string | undefined): boolean {
  return violation !== undefined && expected.test(violation);
}
