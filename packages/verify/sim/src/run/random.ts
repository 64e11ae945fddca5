/**
 * A seeded pseudorandom number generator. Each component of a simulation has its own stream, forked by name, so
 * omitting a fault or an operation does not change what the other components draw.
 */

/** sfc32 by Chris Doty-Humphrey (PractRand): small and fast, and it passes the usual test batteries. */
export class Random {
  private a: number;
  private b: number;
  private c: number;
  private counter = 1;

  constructor(seed: number, stream = '') {
    this.a = seed | 0;
    this.b = Math.floor(seed / 2 ** 32) | 0;
    this.c = hashText(stream);
    for (let i = 0; i < 15; i++) this.uint32();
  }

  /** Creates a new stream, determined by the name and by how many numbers were drawn from this one before. */
  fork(name: string): Random {
    return new Random(this.seed(), name);
  }

  /** Draws the seed of another stream. */
  seed(): number {
    // 52 bits, which a double holds exactly.
    return this.uint32() * 2 ** 20 + (this.uint32() >>> 12);
  }

  uint32(): number {
    const sum = (((this.a + this.b) | 0) + this.counter) | 0;
    this.counter = (this.counter + 1) | 0;
    this.a = this.b ^ (this.b >>> 9);
    this.b = (this.c + (this.c << 3)) | 0;
    this.c = (((this.c << 21) | (this.c >>> 11)) + sum) | 0;
    return sum >>> 0;
  }

  /** A number from 0 inclusive to 1 exclusive. */
  readonly next = (): number => this.uint32() / 2 ** 32;

  chance(probability: number): boolean {
    return probability > 0 && this.next() < probability;
  }

  /** An integer from `low` to `high`, inclusive. */
  integer(low: number, high: number): number {
    return low + Math.floor(this.next() * (high - low + 1));
  }

  between(low: number, high: number): number {
    return low + this.next() * (high - low);
  }

  /** An exponentially distributed number: many small values and few large ones. */
  exponential(mean: number): number {
    return -Math.log(1 - this.next()) * mean;
  }

  pick<const T>(list: readonly T[]): T {
    if (list.length === 0) throw new Error('cannot pick from an empty list');
    return list[Math.floor(this.next() * list.length)] as T;
  }

  /** Up to `count` different elements, in random order. */
  sample<T>(list: readonly T[], count: number): T[] {
    const rest = [...list];
    const taken: T[] = [];
    while (taken.length < count && rest.length > 0) {
      taken.push(...rest.splice(Math.floor(this.next() * rest.length), 1));
    }
    return taken;
  }

  /** 128 random bits as 32 hexadecimal digits. */
  identifier(): string {
    return [0, 0, 0, 0].map(() => this.uint32().toString(16).padStart(8, '0')).join('');
  }
}

/** Builds a list of `count` elements, calling `make` for each index in order. */
export function times<T>(count: number, make: (i: number) => T): T[] {
  return Array.from({ length: count }, (_, i) => make(i));
}

/** FNV-1a. */
function hashText(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash;
}
