/** A signal that a wait has received, although no trace led from that wait to the handler (dropped-signals.ts). */
import type { WaitCall } from './wait-call.js';

export interface Receipt {
  readonly wait: WaitCall;
  /** CallPromise.lastSerial at that time. */
  readonly serial: number;
  /** The serial of the first wait of the loop that this one belongs to. */
  readonly loopSerial: number;
  /** True if the handler may still await the wait's function without the worker noticing. */
  readonly mayBeKept: boolean;
  /** `call`: it has led to a call. `loop`: to another wait for the signal. `use`: to code that the handler needs. */
  effect: 'none' | 'call' | 'loop' | 'use';
  /** True if the wait may have lost a race written with callbacks. */
  readonly mayHaveLost: boolean;
  /** True if a function that the handler has started for its own sake accounts for all signs of that, and had no rival. */
  readonly mayBeBackground: boolean;
  /** The handler's wait for the signal, if it began after a timer to which this one may have lost. */
  readonly rivalAfterTimer: WaitCall | undefined;
  /** How many of the calls that it has led to have not settled. */
  openCalls: number;
}
