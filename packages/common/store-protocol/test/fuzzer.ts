/** A fuzzer that feeds decoders random frames and corrupted copies of valid ones. */
import * as fc from 'fast-check';
import t from 'tap';
import { testSeed } from '../../../../test/support/random.js';

const FRAMES = 50_000;
const FRAME_BYTES_MAX = 4_096;
const HEAP_GROWTH_MAX = 64 * 1024 * 1024;
/** CPU time, so that a busy machine does not matter. */
const CPU_MS_MAX = 20_000;
/**
 * The MessagePack type bytes of long arrays, maps, strings, binaries and numbers, and the one byte that MessagePack
 * never uses.
 */
const HEADERS = [
  0xc1, 0xc4, 0xc5, 0xc6, 0xcb, 0xcf, 0xd3, 0xd9, 0xdb, 0xdc, 0xdd, 0xde, 0xdf, 0x8f, 0x9f, 0xbf,
];

/** Seed of this run. KVD_TEST_SEED=N repeats a run. */
const seed = testSeed();

/** mulberry32 */
function generator(start: number): () => number {
  let state = start;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let z = Math.imul(state ^ (state >>> 15), state | 1);
    z ^= z + Math.imul(z ^ (z >>> 7), z | 61);
    return ((z ^ (z >>> 14)) >>> 0) / 2 ** 32;
  };
}

class Fuzzer {
  constructor(
    private readonly random: () => number,
    private readonly valid: readonly Uint8Array[],
  ) {}

  frame(): Uint8Array {
    switch (this.below(7)) {
      case 0:
        return this.noise(this.below(64));
      case 1:
        return this.mutated(1 + this.below(4));
      case 2:
        return this.pick().subarray(0, this.below(FRAME_BYTES_MAX));
      case 3:
        return this.withHugeHeader();
      case 4:
        return new Uint8Array(1 + this.below(FRAME_BYTES_MAX)).fill(
          [0x91, 0x92, 0x81, 0xdd][this.below(4)] ?? 0x91,
        );
      case 5:
        return Buffer.concat([this.pick(), this.mutated(1), this.noise(this.below(8))]);
      default:
        return this.spliced();
    }
  }

  private below(n: number): number {
    return Math.floor(this.random() * n);
  }

  private pick(): Uint8Array {
    return this.valid[this.below(this.valid.length)] ?? new Uint8Array();
  }

  private noise(length: number): Uint8Array {
    return Uint8Array.from({ length }, () => this.below(256));
  }

  private mutated(times: number): Uint8Array {
    const bytes = this.pick().slice();
    for (let i = 0; i < times; i += 1) bytes[this.below(bytes.length)] = this.below(256);
    return bytes;
  }

  private withHugeHeader(): Uint8Array {
    const bytes = this.pick().slice();
    const at = this.below(bytes.length);
    bytes[at] = HEADERS[this.below(HEADERS.length)] ?? 0xdd;
    bytes.fill(0xff, at + 1, at + 5);
    return bytes;
  }

  private spliced(): Uint8Array {
    const [a, b] = [this.pick(), this.pick()];
    return Buffer.concat([a.subarray(0, this.below(a.length)), b.subarray(this.below(b.length))]);
  }
}

/** Returns how many frames were refused. */
function throwAt(
  frames: () => Uint8Array,
  decoders: readonly ((frame: Uint8Array) => void)[],
  isRefusal: (error: unknown) => boolean,
): number {
  let refused = 0;
  for (let i = 0; i < FRAMES; i += 1) {
    const frame = frames();
    const decode = decoders[i % decoders.length];
    try {
      decode?.(frame);
    } catch (error) {
      if (!isRefusal(error)) {
        throw new Error(`frame ${Buffer.from(frame).toString('hex')}`, { cause: error });
      }
      refused += 1;
    }
  }
  return refused;
}

/** Examples of `values`, for FuzzTarget.valid. */
export const sample = <T>(values: fc.Arbitrary<T>): Promise<T[]> => fc.sample(values, { numRuns: 300, seed });

export interface FuzzTarget {
  readonly name: string;
  readonly valid: readonly Uint8Array[];
  readonly decoders: readonly ((frame: Uint8Array) => void)[];
  /** Returns true if `error` is the decoder's regular way to reject a frame. */
  readonly isRefusal: (error: unknown) => boolean;
}

/** Declares a test that every frame is either decoded or rejected, in bounded memory and time. */
export function fuzz({ name, valid, decoders, isRefusal }: FuzzTarget): void {
  t.test(
    `${FRAMES} ${name}: refused with a KvdError or read, in bounded memory and time`,
    { timeout: 0 },
    async (t) => {
      t.comment(`KVD_TEST_SEED=${seed}`);
      const fuzzer = new Fuzzer(generator(seed), valid);
      const heapBefore = process.memoryUsage().heapUsed;
      const cpuBefore = process.cpuUsage();
      const refused = throwAt(() => fuzzer.frame(), decoders, isRefusal);
      const { heapUsed, arrayBuffers } = process.memoryUsage();
      t.ok(refused > FRAMES / 2 && refused < FRAMES, `${refused} of ${FRAMES} refused, none in another way`);
      t.ok(heapUsed - heapBefore < HEAP_GROWTH_MAX, `heap grew by ${heapUsed - heapBefore} bytes`);
      t.ok(arrayBuffers < HEAP_GROWTH_MAX, `${arrayBuffers} bytes of buffers`);
      const cpuMs = process.cpuUsage(cpuBefore).user / 1_000;
      t.ok(cpuMs < CPU_MS_MAX, `took ${Math.round(cpuMs)} ms of CPU time`);
    },
  );
}
