/**
 * Records a simulator run for the web console, which can play it forward and backward (TESTING.md). The recording has
 * the faults, the messages between replicas, and each replica's steps (the Paxos actions that it reports to its
 * `Recorder`). Recording never affects the run.
 *
 * A frame is one network transmission, and holds one or more messages.
 */
import { formatBallot } from '@kvd/paxos';
import type { JsonFields } from '@kvd/store-protocol';
import { decodePeerFrame, type PeerMessage } from '@kvd/store-service';
import { stepJson } from '@kvd/log-core';
import type { KvRecorder } from '@kvd/store-service';
import type { Violation } from '../checkers/violation.js';
import type { Plan } from '../plan/plan.js';
import type { VirtualClock } from './clock.js';
import { times } from './random.js';

/** The number of events that a long run keeps. When twice as many have accumulated, the earlier half is dropped. */
const EVENTS_MAX = 200_000;

interface SentMessage extends JsonFields {
  readonly type: 'message';
  /** The time of its first arrival, or null if it has not arrived (and may never). */
  arrives: number | null;
}

/** The messages in each in-flight frame, by receiver. The same bytes may be sent to several receivers. */
type InFlightFrames = WeakMap<Uint8Array, Map<number, readonly SentMessage[]>>;

export class Recording {
  #events: JsonFields[] = [];
  /** The number of events dropped because of `EVENTS_MAX`. */
  #leftOut = 0;
  readonly #sent: InFlightFrames = new WeakMap();

  constructor(private readonly clock: VirtualClock) {}

  /**
   * Creates the recorder to which a replica reports its steps. `isDead` returns true once the simulated process has
   * died, even if its code is still running in the same event.
   */
  recorderOf(replica: number, isDead: () => boolean): KvRecorder {
    return {
      isRecording: true,
      shouldSampleRequest: () => true,
      mark: () => undefined,
      markApplied: () => undefined,
      recordVotes: () => undefined,
      nowMs: () => this.clock.nowMs,
      // A process that dies reports nothing itself. onEnd() records that it stopped.
      step: (step) => {
        if (!isDead() && step.type !== 'stopped') this.#add(stepJson(replica, this.clock.nowMs, step));
      },
    };
  }

  /** Called when a replica's process has ended, whether it exited or was killed. */
  onEnd(replica: number): void {
    this.#add({ replica, at: this.#nowMs, type: 'stopped' });
  }

  onFault(text: string): void {
    this.#add({ at: this.#nowMs, type: 'fault', text });
  }

  /**
   * Called when replica `from` sends a frame to replica `to`. `machine` is the number of the receiving machine. It can
   * differ from `to`, because some scenarios run two machines with the same replica id.
   */
  onSend(from: number, to: number, machine: number, frame: Uint8Array): void {
    const messages: SentMessage[] = [];
    decodePeerFrame(frame, ({ message }) => {
      const at = this.#nowMs;
      const sent: SentMessage = { at, type: 'message', from, to, ...summaryOf(message), arrives: null };
      messages.push(sent);
      this.#add(sent);
    });
    this.#put(frame, machine, messages);
  }

  /** Called when several frames to one machine are coalesced into one. */
  onCoalesced(machine: number, frames: readonly Uint8Array[], joined: Uint8Array): void {
    this.#put(
      joined,
      machine,
      frames.flatMap((frame) => this.#sent.get(frame)?.get(machine) ?? []),
    );
  }

  onArrival(machine: number, frame: Uint8Array): void {
    for (const message of this.#sent.get(frame)?.get(machine) ?? []) message.arrives ??= this.#nowMs;
  }

  /** The events recorded so far. For a message in flight, `arrives` is null. */
  get events(): readonly JsonFields[] {
    return this.#events;
  }

  /** The whole recording, with one object for each line of the trace file. */
  lines({ seed, scenario, replicas, spares }: Plan, violation: Violation | null): JsonFields[] {
    const ids = times(replicas + spares, (i) => i + 1);
    const left = this.#leftOut === 0 ? {} : { leftOut: this.#leftOut };
    return [
      // The header line. `trace` is the version of the file format.
      { trace: 1, seed, scenario, replicas: ids, ...left },
      ...this.#events,
      {
        type: 'verdict',
        rule: violation?.rule ?? null,
        text: violation?.message ?? 'no violations',
        at: this.#nowMs,
      },
    ];
  }

  get #nowMs(): number {
    return Math.round(this.clock.nowMs * 1000) / 1000;
  }

  #add(event: JsonFields): void {
    this.#events.push(event);
    if (this.#events.length < 2 * EVENTS_MAX) return;
    this.#leftOut += this.#events.length - EVENTS_MAX;
    this.#events = this.#events.slice(-EVENTS_MAX);
  }

  #put(frame: Uint8Array, machine: number, messages: readonly SentMessage[]): void {
    const receivers = this.#sent.get(frame) ?? new Map<number, readonly SentMessage[]>();
    this.#sent.set(frame, receivers.set(machine, messages));
  }
}

/** The message's type, and the slots and ballot that it concerns. */
function summaryOf(message: PeerMessage): JsonFields {
  const slot = 'slot' in message ? message.slot : 'slots' in message ? message.slots.at(-1) : undefined;
  return {
    message: message.type,
    ...(slot !== undefined && { slot }),
    ...('slots' in message && message.slots.length > 1 && { slots: message.slots }),
    ...('fromSlot' in message && { fromSlot: message.fromSlot }),
    ...('ballot' in message && { ballot: formatBallot(message.ballot) }),
  };
}
