/**
 * A Zipfian random generator, with which `kvctl bench` makes a few keys far more popular than the rest. It draws a rank
 * r from 0 to n - 1 with probability 1 / (r + 1)^theta / zeta(n), where zeta(n) is the sum that makes the probabilities
 * add up to 1. Ranks 0 and 1 have exactly that probability, higher ranks approximately.
 *
 * The algorithm takes constant time per number. It is from Gray et al., Quickly Generating Billion-Record Synthetic
 * Databases, SIGMOD 1994, section 3.2, as are the names alpha, eta and zeta. Theta, and the scattering of ranks over
 * the keys by a hash, are those of YCSB (Cooper et al., Benchmarking Cloud Serving Systems with YCSB, SoCC 2010).
 */

/** The skew of the distribution, as in YCSB. */
export const THETA = 0.99;

/**
 * YCSB draws from this many ranks and maps each rank to a key by hashing, so that the popularity of the top keys does
 * not depend on the number of keys. Computing zeta for so many ranks takes a minute, so `SCATTERED_ZETA` is
 * precomputed.
 */
const SCATTERED_RANKS = 1e10;
const SCATTERED_ZETA = 26.46902820178302;

export class Zipfian {
  private readonly alpha: number;
  private readonly zetaOfTwo: number;
  /** The combined weight of ranks 0 and 1. A draw from 1 up to this bound gives rank 1. */
  private readonly boundOfOne: number;
  private eta: number;

  /** `ranks` is n, the number of ranks. Pass `zeta` if zeta(n) is already known, to save computing it. */
  constructor(
    private readonly random: () => number,
    private ranks: number,
    private readonly theta = THETA,
    private zeta = zetaBetween(0, ranks, theta),
  ) {
    this.alpha = 1 / (1 - theta);
    this.zetaOfTwo = zetaBetween(0, 2, theta);
    this.boundOfOne = 1 + 0.5 ** theta;
    this.eta = this.computeEta();
  }

  next(): number {
    const uniform = this.random();
    const share = uniform * this.zeta;
    if (share < 1 || this.ranks === 1) return 0;
    if (share < this.boundOfOne) return 1;
    // Rounding may reach the number of ranks.
    return Math.min(
      this.ranks - 1,
      Math.floor(this.ranks * (this.eta * uniform - this.eta + 1) ** this.alpha),
    );
  }

  /** Raises the number of ranks to `ranks`. The cost is proportional to the number of ranks added. */
  grow(ranks: number): void {
    if (ranks <= this.ranks) return;
    this.zeta += zetaBetween(this.ranks, ranks, this.theta);
    this.ranks = ranks;
    this.eta = this.computeEta();
  }

  private computeEta(): number {
    return (1 - (2 / this.ranks) ** (1 - this.theta)) / (1 - this.zetaOfTwo / this.zeta);
  }
}

/** Draws Zipfian numbers below `items`, scattered so that the popular ones are not adjacent. */
export function scatteredZipfian(random: () => number, items: number): () => number {
  const ranks = new Zipfian(random, SCATTERED_RANKS, THETA, SCATTERED_ZETA);
  return () => hashInteger(ranks.next()) % items;
}

/** The sum of 1 / i^theta for `after` < i <= `through`. */
export function zetaBetween(after: number, through: number, theta: number): number {
  let sum = 0;
  for (let i = after + 1; i <= through; i++) sum += 1 / i ** theta;
  return sum;
}

/** Hashes an integer to 32 bits, by applying the MurmurHash3 finalizer to its high and low halves. */
function hashInteger(number: number): number {
  return fmix32(fmix32(Math.floor(number / 2 ** 32)) ^ (number >>> 0));
}

function fmix32(bits: number): number {
  let mixed = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
  return (mixed ^ (mixed >>> 16)) >>> 0;
}
