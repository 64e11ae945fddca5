/** A service outside of kvd, such as a depot. It deduplicates requests by their keys, and a restore of kvd does not take it back. */

/** How a request ends. Only one that is `refused` has no effect. */
export type Ending = 'succeeds' | 'loses its response' | 'fails for good' | 'is refused';

export interface Request {
  readonly action: 'do' | 'undo';
  readonly effect: string;
  readonly end: (ending: Ending) => void;
}

export class OutsideSystem {
  /** The requests that are under way, until the explorer ends them. */
  readonly pending = new Set<Request>();
  /** How often each effect has happened since it was last undone. */
  readonly effects = new Map<string, number>();
  /** The effects that have been undone, and have not happened since. */
  readonly undone = new Set<string>();
  onRequest: (request: Request) => void = () => undefined;
  private readonly keys = new Set<string>();

  /** A request whose signal fires has already arrived, so only its response is lost. Undoing what has not happened is no error. */
  send(action: Request['action'], effect: string, key: string, signal?: AbortSignal): Promise<Ending> {
    const { promise, resolve } = Promise.withResolvers<Ending>();
    const end = (ending: Ending): void => {
      if (!this.pending.delete(request)) return;
      if (ending !== 'is refused') this.apply(action, effect, key);
      resolve(ending);
    };
    const request = { action, effect, end };
    this.onRequest(request);
    this.pending.add(request);
    signal?.addEventListener('abort', () => end('loses its response'));
    return promise;
  }

  private apply(action: Request['action'], effect: string, key: string): void {
    if (this.keys.has(key)) return;
    this.keys.add(key);
    if (action === 'undo') {
      this.effects.delete(effect);
      this.undone.add(effect);
    } else {
      this.effects.set(effect, (this.effects.get(effect) ?? 0) + 1);
      this.undone.delete(effect);
    }
  }
}
