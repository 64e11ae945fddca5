/**
 * The event log of a run: a running hash of everything that happened, in order, and optionally a human-readable trace
 * of the same. Two runs with equal hashes were identical, event by event.
 */
import { crc32 } from 'node:zlib';
import type { VirtualClock } from './clock.js';
import type { Recording } from './recording.js';

const LINES_MAX = 2_000_000;

export class EventLog {
  readonly lines: string[] = [];
  /** `low` and `high` are the two 32-bit halves of the running hash. */
  private low = 0;
  private high = 0;

  constructor(
    private readonly clock: VirtualClock,
    readonly isTraceEnabled: boolean,
    /** The recording for playback in the web console. Null if none was requested. */
    readonly recording: Recording | null = null,
  ) {}

  /**
   * Mixes an event into the hash. `kind` is from `EVENT_KIND`, `who` is the id of the replica or client concerned, and
   * `what` is any number that distinguishes the event from similar ones.
   */
  mark(kind: number, who: number, what: number): void {
    this.mix(Math.floor(this.clock.nowMs * 1000));
    this.mix(kind * 0x1000 + who);
    this.mix(what);
  }

  markBytes(kind: number, who: number, bytes: Uint8Array): void {
    this.mark(kind, who, crc32(bytes));
  }

  /** Adds a line to the human-readable trace. The text is built only if the trace is enabled. */
  trace(who: number | string, text: () => string): void {
    if (who === 'fault') this.recording?.onFault(text());
    if (!this.isTraceEnabled || this.lines.length >= LINES_MAX) return;
    const time = this.clock.nowMs.toFixed(2).padStart(10);
    const name = typeof who === 'number' ? `replica ${who}` : who;
    this.lines.push(`${time} ms  ${name.padEnd(10)} ${text()}`);
  }

  get digest(): string {
    return [this.high, this.low].map((half) => (half >>> 0).toString(16).padStart(8, '0')).join('');
  }

  /** Mixes a number into the hash by two rounds of multiplication and rotation, after MurmurHash3. */
  private mix(value: number): void {
    let k = Math.imul((value | 0) ^ Math.floor(value / 2 ** 32), 0xcc9e2d51);
    k = Math.imul((k << 15) | (k >>> 17), 0x1b873593);
    this.low = Math.imul((this.low << 13) | (this.low >>> 19), 5) + (k ^ 0xe6546b64);
    this.high = Math.imul(this.high ^ this.low, 0x85ebca6b) ^ (this.high >>> 13);
  }
}

export const EVENT_KIND = { send: 1, deliver: 2, disk: 3, fault: 4, start: 5, client: 6, apply: 7 } as const;
