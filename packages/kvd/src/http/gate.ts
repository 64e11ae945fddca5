/**
 * Limits how much runs at the same time, with a reserve for tokens that have little inside. The others wait in the order
 * of their arrival.
 */
import { KvdError, type TokenId } from '@kvd/protocol';
import { Shares } from '../basics.js';

interface Waiting {
  readonly token: TokenId;
  readonly size: number;
  readonly letIn: () => void;
}

export class Gate {
  readonly #inside: Shares;
  readonly #waiting = new Set<Waiting>();

  constructor(
    room: number,
    private readonly waitMs: number,
    /** Is told to those who have waited in vain. */
    private readonly whyNot: string,
  ) {
    this.#inside = new Shares(room);
  }

  /** Waits for room. To be left with the function that it resolves with. @throws KvdError KVD_OVERLOADED */
  async enter(token: TokenId, size = 1): Promise<() => void> {
    const inside = this.#inside;
    const giveBack = inside.hasRoom(token, size) ? inside.take(token, size) : await this.#wait(token, size);
    return () => {
      giveBack();
      // Lets in those who have waited longest of all for whom there is room.
      for (const next of this.#waiting) if (inside.hasRoom(next.token, next.size)) next.letIn();
    };
  }

  #wait(token: TokenId, size: number): Promise<() => void> {
    return new Promise((resolve, reject) => {
      const letIn = (): void => {
        clearTimeout(timer);
        this.#waiting.delete(waiting);
        resolve(this.#inside.take(token, size));
      };
      const waiting = { token, size, letIn };
      const timer = setTimeout(() => {
        this.#waiting.delete(waiting);
        reject(new KvdError('KVD_OVERLOADED', this.whyNot));
      }, this.waitMs);
      this.#waiting.add(waiting);
    });
  }
}
