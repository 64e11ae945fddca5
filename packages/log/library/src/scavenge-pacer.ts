/**
 * Has V8 free the log's short-lived buffers by scavenges (minor collections), and not by full collections (BUFFERS.md).
 *
 * V8 begins a scavenge when the young generation is full, but the bytes of a buffer lie outside the heap, and do not fill it.
 * They count toward two limits for a full collection instead (https://github.com/nodejs/node/issues/61967). So this allocates
 * garbage on the heap, enough to fill the young generation before the buffers reach either limit. It changes no setting of the runtime.
 */
import { getHeapSpaceStatistics } from 'node:v8';

const MIB = 1024 * 1024;
/** The heap is inspected after this many bytes of buffers. */
const STEP_BYTES = MIB / 2;
/** One limit is the room that the old generation has for growth, which is in proportion to its size, but at least 8 MiB. */
const BUDGET_BYTES_MIN = 6 * MIB;
const BUDGET_PER_OLD_BYTE = 1 / 4;
/** The other limit is 64 MiB. */
const BUDGET_BYTES_MAX = 32 * MIB;
/** Small enough for the young generation. */
const ARRAY_BYTES = 32 * 1024;
const ELEMENT_BYTES = 8;

export class ScavengePacer {
  /** Keeps the compiler from removing the allocation. */
  garbage: unknown[] = [];
  private bufferBytes = 0;
  /** How full the young generation was after the last step. */
  private youngBytes = 0;

  /** Buffers of this size have been allocated, and will soon be unreachable. */
  onGarbage(bytes: number): void {
    this.bufferBytes += bytes;
    if (this.bufferBytes >= STEP_BYTES) this.step();
  }

  private step(): void {
    const spaces = getHeapSpaceStatistics();
    const young = spaces.find((space) => space.space_name === 'new_space');
    const old = spaces.find((space) => space.space_name === 'old_space');
    const { bufferBytes } = this;
    this.bufferBytes = 0;
    if (young === undefined || old === undefined) return;
    const budgetBytes = Math.min(
      BUDGET_BYTES_MAX,
      Math.max(BUDGET_BYTES_MIN, old.space_used_size * BUDGET_PER_OLD_BYTE),
    );
    const { space_used_size: usedBytes, space_available_size: availableBytes } = young;
    const dueBytes = (usedBytes + availableBytes) * Math.min(1, bufferBytes / budgetBytes);
    // What the program has allocated by itself counts too. With small commands, that is enough.
    const ownBytes = usedBytes >= this.youngBytes ? usedBytes - this.youngBytes : usedBytes;
    this.youngBytes = usedBytes;
    for (let left = dueBytes - ownBytes; left > 0; left -= ARRAY_BYTES) {
      // oxlint-disable-next-line unicorn/no-new-array -- one allocation, with no loop over the elements
      this.garbage = new Array(ARRAY_BYTES / ELEMENT_BYTES);
      this.youngBytes += ARRAY_BYTES;
    }
  }
}
