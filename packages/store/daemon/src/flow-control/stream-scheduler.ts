/**
 * Fair (round-robin) scheduling of long, streaming responses.
 *
 * Rule: in each iteration of the event loop, only one streaming response starts or sends its next chunk.
 * Why: a response to a fast client would otherwise never yield. A few dozen of them would starve a leader of the time
 *   it needs to lead.
 */
const waiting: (() => void)[] = [];

export function yieldToOtherStreams(): Promise<void> {
  return new Promise((resolve) => {
    // push() returns the new length. If others were already waiting, resumeNext() is already scheduled.
    if (waiting.push(resolve) === 1) setImmediate(resumeNext);
  });
}

function resumeNext(): void {
  waiting.shift()?.();
  if (waiting.length > 0) setImmediate(resumeNext);
}
