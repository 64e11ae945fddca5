// Shares the time budget of `npm run test:search` among the files that it repeats. The budget decides only how many runs there
// are. What a run does depends on its seed alone.

/** More than any run has consecutive seeds. It is odd, so that consecutive runs of an explorer have different shards. */
const SEED_STRIDE = 10_007;

export class SearchTurns {
  /** The next run of each file that is not running and has not failed. */
  #waiting;

  constructor(files, firstSeed) {
    this.#waiting = files.map((file) => ({ file, seed: firstSeed, usedMs: 0 }));
  }

  /** Returns the next run of the file that has used the least time, or undefined if no file is waiting. */
  take() {
    return this.#waiting.sort((a, b) => a.usedMs - b.usedMs).shift();
  }

  /** Queues the next run of a file that has passed. */
  repeat({ file, seed, usedMs }, durationMs) {
    this.#waiting.push({ file, seed: String(Number(seed) + SEED_STRIDE), usedMs: usedMs + durationMs });
  }
}
