/**
 * Lets the garbage collector free large commands cheaply.
 *
 * V8 starts a scavenge (a minor collection) when enough objects were allocated on its heap, where the bytes of a buffer do
 * not count. Large commands allocate many such bytes and hardly any objects, so they would be freed only by full
 * collections, which then take half of the CPU time (Node.js issue 61967). Allocating garbage on the heap in proportion
 * makes the scavenges come first. It changes no setting of the runtime.
 */

/** A follower allocates a batch three times: for the socket, the whole message, and the machine. With less garbage than this, the limit for buffers is reached first. */
const GARBAGE_PER_BYTE = 3;
/** Small enough for the young generation. */
const ARRAY_BYTES = 32 * 1024;
const ELEMENT_BYTES = 8;

export class ScavengePacer {
  /** Keeps the compiler from removing the allocation. */
  garbage: unknown[] = [];

  onBatch(bytes: number): void {
    for (let left = GARBAGE_PER_BYTE * bytes; left >= ARRAY_BYTES; left -= ARRAY_BYTES)
      // oxlint-disable-next-line unicorn/no-new-array -- one allocation, with no loop over the elements
      this.garbage = new Array(ARRAY_BYTES / ELEMENT_BYTES);
  }
}
