/**
 * The per-connection concurrency limiter. It decides when a fully received request is dispatched to its handler. Each
 * connection has a limit on concurrent requests, and is subject to backpressure: nothing is dispatched while the client
 * leaves earlier responses unread.
 */
import type { Stream } from './stream.js';

/** Calls that the client has canceled still count until their handler finishes. */
const AT_ONCE_MAX = 256;

export class Calls {
  /** Returns true if the client has read most of what was sent to it. */
  readonly #hasRoom: () => boolean;
  /** The streams waiting to be dispatched, in FIFO order. */
  readonly #waiting = new Set<Stream>();
  readonly #whenRoom: (() => void)[] = [];
  #underWay = 0;
  #isGoingOn = false;

  constructor(hasRoom: () => boolean) {
    this.#hasRoom = hasRoom;
  }

  add(stream: Stream): void {
    if (this.#mayAnswer) this.#answer(stream);
    else this.#waiting.add(stream);
  }

  remove(stream: Stream): void {
    this.#waiting.delete(stream);
  }

  whenRoom(callback: () => void): void {
    this.#whenRoom.push(callback);
  }

  /** Dispatches waiting streams. Call it when a call has finished or the client has read data. */
  goOn(): void {
    // A call that is rejected immediately ends its stream, which reenters this method.
    if (this.#isGoingOn) return;
    this.#isGoingOn = true;
    for (const stream of this.#waiting) {
      if (!this.#mayAnswer) break;
      this.#waiting.delete(stream);
      this.#answer(stream);
    }
    this.#isGoingOn = false;
    if (this.#whenRoom.length > 0 && this.#hasRoom()) this.#callBack();
  }

  /** Called when the connection has closed. */
  close(): void {
    this.#waiting.clear();
    this.#callBack();
  }

  get #mayAnswer(): boolean {
    return this.#underWay < AT_ONCE_MAX && this.#hasRoom();
  }

  #answer(stream: Stream): void {
    const answered = stream.handler?.onEnd();
    if (answered === undefined) return;
    this.#underWay += 1;
    void answered.then(() => {
      this.#underWay -= 1;
      if (this.#waiting.size > 0) this.goOn();
    });
  }

  #callBack(): void {
    for (const callback of this.#whenRoom.splice(0)) callback();
  }
}
