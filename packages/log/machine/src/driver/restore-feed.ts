/**
 * Gives a snapshot's bytes to a machine's restore(), and checks that it has read them all when it ends. One that forgets to
 * return its promise would otherwise replace the state after the log has applied further commands to it.
 * @throws the error of the source, or else what `blameMachine` makes of a failure
 */
export async function feedRestore(
  source: AsyncIterable<Uint8Array>,
  restore: (chunks: AsyncIterable<Uint8Array>) => Promise<void>,
  blameMachine: (cause: unknown) => Error,
): Promise<void> {
  const iterator = source[Symbol.asyncIterator]();
  const sourceErrors: unknown[] = [];
  /** The read for which the machine is waiting. */
  let pendingRead = null as Promise<IteratorResult<Uint8Array>> | null;
  let hasDelivered = false;
  /** Once restore() has ended, the machine gets no further chunk. */
  let isClosed = false;
  const read = (): Promise<IteratorResult<Uint8Array>> =>
    iterator.next().catch((error: unknown) => {
      sourceErrors.push(error);
      throw error;
    });

  async function* chunks(): AsyncGenerator<Uint8Array> {
    while (!isClosed) {
      pendingRead = read();
      const next = await pendingRead.catch((error: unknown) => {
        // After restore() has failed, the file is closed under this read.
        if (isClosed) return null;
        throw error;
      });
      pendingRead = null;
      if (next === null) break;
      if (next.done === true && (hasDelivered || !isClosed)) return;
      if (next.done === true || isClosed) break;
      hasDelivered = true;
      yield next.value;
    }
    // An end would let a late reader install half a state, and an error that nobody awaits would end the process.
    await new Promise(() => undefined);
  }

  try {
    await restore(chunks());
    isClosed = true;
    if (sourceErrors.length > 0) throw sourceErrors[0];
    // A machine need not ask for the end after the last byte, and a stream that reads ahead may be doing that now.
    const awaitsFirstChunk = pendingRead !== null && !hasDelivered;
    if ((await (pendingRead ?? read())).done !== true || awaitsFirstChunk)
      throw new TypeError(
        'it has ended before it had read all chunks. It must read them to their end, and return a promise that resolves once the state is replaced',
      );
  } catch (cause) {
    isClosed = true;
    // A failure of the disk is not the machine's, whatever the machine has done with the error.
    throw sourceErrors.length > 0 ? sourceErrors[0] : blameMachine(cause);
  }
}
