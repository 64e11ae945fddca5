/** Waits for `work`, unless the signal fires first. Then it throws the signal's reason, and `work` goes on unobserved. */
export function untilAborted<T>(work: T | PromiseLike<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal?.reason as Error);
    if (signal?.aborted === true) abort();
    signal?.addEventListener('abort', abort);
    void Promise.resolve(work)
      .then(resolve, reject)
      .finally(() => signal?.removeEventListener('abort', abort));
  });
}

/** The same for each step of a generator. One that is abandoned in a step is ended when that step is over. */
export function iterateUntilAborted<T>(
  items: AsyncGenerator<T>,
  signal: AbortSignal,
): AsyncIterableIterator<T> {
  return {
    next: () => untilAborted(items.next(), signal),
    return: () => untilAborted(items.return(undefined), signal),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
