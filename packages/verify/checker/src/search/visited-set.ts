/**
 * The set of configurations, or search nodes, that a linearizability search has visited (memoization with dominance).
 * Each has an exact key (a few words) and a cost (a set of bits). Of two configurations with the same key, the one
 * whose cost bits are a subset of the other's dominates it: it can do everything the other can. So a configuration is
 * new only if none that dominates it has been visited. A hard search visits millions, so they are stored as 32-bit
 * words, not as objects.
 */

/** The largest number of words, 4 bytes each. */
const WORDS_MAX = 2 ** 26;

export class VisitedSet {
  /** Maps the hash of a key to the offset of the last configuration with that hash. */
  private readonly heads = new Map<number, number>();
  /** Each configuration is preceded by the offset of the previous one with the same hash, or 0. */
  private words = new Int32Array(0);
  private used = 0;

  /** `keyWords`: how many leading words of a configuration are its key. The rest are its cost bits. */
  constructor(private readonly keyWords: number) {}

  /** True if the memory limit has been reached. The search must then stop. */
  get isFull(): boolean {
    return this.words.length > WORDS_MAX;
  }

  /**
   * Adds a configuration, given as its key followed by its cost bits. Returns false if an equal or dominating one has
   * already been visited.
   */
  add(configuration: Int32Array): boolean {
    const { keyWords, words } = this;
    const { length } = configuration;
    let hash = 0;
    for (let i = 0; i < keyWords; i++) {
      hash = Math.imul(hash ^ (configuration[i] as number), 0x9e3779b1);
      hash ^= hash >>> 15;
    }
    const head = this.heads.get(hash) ?? 0;
    // Where to store the configuration: over an old one that it dominates, or, if this stays 0, at the end.
    let offset = 0;
    for (let entry = head; entry > 0; entry = words[entry - 1] as number) {
      // The bits that only the old one has, and those that only the new one has. A difference in the key
      // counts for both.
      let [onlyOld, onlyNew] = [0, 0];
      for (let i = 0; i < length && (onlyOld === 0 || onlyNew === 0); i++) {
        const old = words[entry + i] as number;
        const differing = old ^ (configuration[i] as number);
        onlyOld |= i < keyWords ? differing : differing & old;
        onlyNew |= i < keyWords ? differing : differing & ~old;
      }
      if (onlyOld === 0) return false;
      if (onlyNew === 0) offset = entry;
    }
    if (offset === 0) {
      offset = this.used + 1;
      this.used = offset + length;
      if (this.used > words.length) {
        this.words = new Int32Array(2 ** Math.ceil(Math.log2(this.used)));
        this.words.set(words);
      }
      this.words[offset - 1] = head;
      this.heads.set(hash, offset);
    }
    this.words.set(configuration, offset);
    return true;
  }
}
