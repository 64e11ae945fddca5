/**
 * The ways to make V8 collect all garbage, which differ in what happens to optimized code.
 *
 * Optimized code refers weakly to the hidden classes (V8 calls them maps) of the objects that it handles, and is
 * discarded when one of them is collected. In an idle replica no request exists, so nothing else keeps the hidden classes
 * of requests alive. V8 retains such a hidden class only if its constructor is already marked when the final pause of a
 * collection begins. That usually holds after incremental marking, but not for `gc()`, which does all its marking in the pause.
 * V8's memory reducer never retains any, which is why bin/memory.cjs turns it off.
 */
import { setFlagsFromString } from 'node:v8';
import { measureMemory, runInNewContext } from 'node:vm';

/** For how many collections V8 retains a hidden class that has no instances. Its default is 2. */
const RETAIN_MAPS_COLLECTIONS = 1_000;
/**
 * For how long only the main thread marks. That is enough for the heap of most idle replicas. If requests arrive
 * meanwhile, V8 13 does not finish marking until its threads are allowed again.
 */
const MAIN_THREAD_MARKING_MS = 300;

/** From V8 12 (Node.js 22) on, the heap pages that a collection frees stay resident in a pool. */
const HAS_PAGE_POOL = Number.parseInt(process.versions.v8, 10) >= 12;

type Gc = (options?: { type: 'major'; execution: 'sync'; flavor: 'last-resort' }) => void;

export interface GarbageCollector {
  /** Collects in one pause. Use it only under load: in an idle process, it discards optimized code. */
  collectNow(): void;
  /** Marks in small steps while the process goes on, and keeps optimized code. */
  collectIncrementally(): Promise<void>;
  /**
   * Returns freed heap pages to the operating system, if V8 has not done so. That takes a collection like the memory
   * reducer's, which discards optimized code.
   */
  releasePooledPages(): void;
}

/** Call it before the process gets busy: it affects only the code that is optimized afterward. */
export function createGarbageCollector(): GarbageCollector {
  setFlagsFromString(`--retain-maps-for-n-gc=${RETAIN_MAPS_COLLECTIONS}`);
  // `gc` is available in contexts that are created after the flag is set.
  setFlagsFromString('--expose-gc');
  const gc = runInNewContext('gc') as Gc;
  return {
    collectNow: () => gc(),
    collectIncrementally,
    releasePooledPages() {
      if (HAS_PAGE_POOL) gc({ type: 'major', execution: 'sync', flavor: 'last-resort' });
    },
  };
}

/** An eager measurement of memory is the only way in which Node.js lets a program start incremental marking. */
async function collectIncrementally(): Promise<void> {
  // The final pause would not wait for a marking thread that is behind, and so might find a constructor unmarked.
  setFlagsFromString('--no-concurrent-marking');
  const allowThreads = (): void => setFlagsFromString('--concurrent-marking');
  const deadline = setTimeout(allowThreads, MAIN_THREAD_MARKING_MS);
  try {
    await withoutWarnings(() => measureMemory({ execution: 'eager' }));
  } finally {
    clearTimeout(deadline);
    allowThreads();
  }
}

/** Node.js would print that `measureMemory()` is experimental to stderr, between the lines of the log. */
function withoutWarnings<T>(action: () => T): T {
  const emitWarning = process.emitWarning.bind(process);
  process.emitWarning = () => {};
  try {
    return action();
  } finally {
    process.emitWarning = emitWarning;
  }
}
