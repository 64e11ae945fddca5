/** The calls of one sender that were never sent, and the deadlines of all its calls. It has no I/O, clock or timer. */
import { type ErrorCode, Fifo } from '@kvd/protocol';
import type { LogCall } from './log-call.js';

export class CallQueue {
  /** The calls that wait here, and their size. */
  length = 0;
  bytes = 0;
  /** It may still have calls that have ended. */
  private readonly calls = new Fifo<LogCall>();
  private nextDeadlineMs = Number.POSITIVE_INFINITY;

  /**
   * @param sent returns the calls that the sender has taken, and that may not have ended
   * @param onSentSettled is called when one of those ends
   */
  constructor(
    private readonly sent: () => Iterable<LogCall>,
    private readonly onSentSettled: (call: LogCall) => void,
  ) {}

  push(call: LogCall): void {
    call.onSettled = this.uncount;
    this.calls.push(call);
    this.length += 1;
    this.bytes += call.size;
    this.nextDeadlineMs = Math.min(this.nextDeadlineMs, call.deadlineMs);
  }

  /** The first call that waits. */
  peek(): LogCall | undefined {
    while (this.calls.peek()?.isSettled === true) this.calls.shift();
    return this.calls.peek();
  }

  /** Hands the call that peek() has returned over to the sender. */
  take(): void {
    const call = this.calls.shift() as LogCall;
    this.uncount(call);
    call.onSettled = this.onSentSettled;
  }

  /** Ends the calls whose time is over, also those that were sent. `obstacle` says what calls wait for. */
  expire(nowMs: number, code: ErrorCode, obstacle: () => string): void {
    if (nowMs >= this.nextDeadlineMs) {
      this.nextDeadlineMs = Number.POSITIVE_INFINITY;
      for (const call of [...this.sent(), ...this.calls]) {
        if (call.isSettled) continue;
        if (nowMs >= call.deadlineMs) call.giveUp(code, `timed out: ${call.refusal || obstacle()}`);
        else this.nextDeadlineMs = Math.min(this.nextDeadlineMs, call.deadlineMs);
      }
    }
    if (this.calls.length > 2 * this.length) this.calls.filter(({ isSettled }) => !isSettled);
  }

  /** Ends all calls, also those that were sent. */
  giveUpAll(code: ErrorCode, reason: string): void {
    for (const call of [...this.sent(), ...this.calls]) call.giveUp(code, reason);
  }

  private readonly uncount = ({ size }: LogCall): void => {
    this.length -= 1;
    this.bytes -= size;
  };
}
