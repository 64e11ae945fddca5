/**
 * Gives a snapshot's bytes to a machine's restore(), and checks that it has read them all when it ends. One that forgets to
 * return its promise would otherwise replace the state after the log has applied further commands to it.
 */
export class RestoreFeed {
  readonly chunks: AsyncIterable<Uint8Array> = this.generate();
  private readonly source: AsyncIterator<Uint8Array>;
  /** The read for which the machine is waiting. */
  private pendingRead: Promise<IteratorResult<Uint8Array>> | null = null;
  private hasDelivered = false;
  private isClosed = false;
  private failure: { readonly error: unknown } | null = null;

  constructor(source: AsyncIterable<Uint8Array>) {
    this.source = source[Symbol.asyncIterator]();
  }

  /** Called when restore() has ended. @throws TypeError, or the error of the source */
  async finish(): Promise<void> {
    this.close();
    this.throwIfFailed();
    // A machine need not ask for the end after the last byte, and a stream that reads ahead may be doing that now.
    const awaitsFirstChunk = this.pendingRead !== null && !this.hasDelivered;
    const next = await (this.pendingRead ?? this.read());
    if (awaitsFirstChunk || next.done !== true)
      throw new TypeError(
        'it has ended before it had read all chunks. It must read them to their end, and return a promise that resolves once the state is replaced',
      );
  }

  /** The machine gets no further chunk. */
  close(): void {
    this.isClosed = true;
  }

  /** A failure of the disk is not the machine's, whatever the machine has done with the error. */
  throwIfFailed(): void {
    if (this.failure !== null) throw this.failure.error;
  }

  private async *generate(): AsyncGenerator<Uint8Array> {
    while (!this.isClosed) {
      this.pendingRead = this.read();
      const next = await this.pendingRead.catch((error: unknown) => {
        // After restore() has failed, the file is closed under this read.
        if (this.isClosed) return null;
        throw error;
      });
      this.pendingRead = null;
      if (next === null) break;
      if (next.done === true && (this.hasDelivered || !this.isClosed)) return;
      if (next.done === true || this.isClosed) break;
      this.hasDelivered = true;
      yield next.value;
    }
    // An end would let a late reader install half a state, and an error that nobody awaits would end the process.
    await new Promise(() => undefined);
  }

  private async read(): Promise<IteratorResult<Uint8Array>> {
    try {
      return await this.source.next();
    } catch (error) {
      this.failure ??= { error };
      throw error;
    }
  }
}
