/**
 * Records this replica's protocol steps (trace events such as a proposal, a vote or an apply) for the live view (GET
 * /v1/live). Steps are buffered only while a client is watching, and live-hub.ts collects them with drain(). Even
 * without watchers, the recorder notes when the latest slots were proposed, chosen, applied and so on (`times`).
 *
 * Under load the recorder samples only some requests and slots, but it records every step of a sampled one. So if a
 * sampled slot lacks the step `durable`, that slot is really not on disk yet.
 */
import type { JsonFields } from '@kvd/store-protocol';
import { type SlotStage, type Step, stepJson } from '@kvd/log-core';
import type { KvRecorder } from '@kvd/store-service';
import { SlotTimes } from './slot-times.js';

/** The maximum numbers of requests, slots and steps recorded between two calls of drain(). */
interface RecorderLimits {
  readonly requests: number;
  readonly slots: number;
  /** A cap on all steps. It matters during elections, and when a sampled request or slot has unusually many steps. */
  readonly steps: number;
}

/**
 * The steps of elections (`probing` is Raft's pre-vote). The latest are always kept, so that watchers who connect later
 * see them.
 */
const ELECTION_STEPS: ReadonlySet<Step['type']> = new Set(['probing', 'preparing', 'promised', 'leading']);
const ELECTION_STEPS_KEPT = 32;

const LIMITS: RecorderLimits = { requests: 20, slots: 32, steps: 1_000 };

interface RecordedSteps {
  readonly steps: readonly JsonFields[];
  /** How much was left out: each unsampled request counts once, and so does each dropped step. */
  readonly lost: number;
}

export interface KnownLeader {
  /** 0 if no leader is known. */
  readonly leader: number;
  /** When this replica learned of the leader, in ms since 1970. */
  readonly since: number;
  /** Why the leader campaigned. Empty on other replicas, since only the leader knows. */
  readonly why: string;
}

export class StepRecorder implements KvRecorder {
  /** Set by live-hub.ts while a client is watching. */
  isRecording = false;
  readonly times = new SlotTimes();
  leadership: KnownLeader = { leader: 0, since: 0, why: '' };
  readonly #replicaId: number;
  readonly #nowMs: () => number;
  readonly #onNewSteps: () => void;
  readonly #limits: RecorderLimits;
  #steps: JsonFields[] = [];
  #electionSteps: JsonFields[] = [];
  #lostCount = 0;
  /** Whether `onNewSteps` has been called since drain(). */
  #hasNotified = false;
  /** The number of requests seen since drain(). */
  #requestsSeen = 0;
  /** The number of slots sampled since drain(). */
  #slotsSampled = 0;
  /** One slot in this many is reported. A power of two, so that all replicas mostly choose the same slots. */
  #samplingStride = 1;
  /** The number of slots seen since drain(), sampled or not. */
  #slotsSeen = 0;

  /** @param onNewSteps called when the first new data becomes available after drain() */
  constructor(replicaId: number, nowMs: () => number, onNewSteps: () => void, limits = LIMITS) {
    this.#replicaId = replicaId;
    this.#nowMs = nowMs;
    this.#onNewSteps = onNewSteps;
    this.#limits = limits;
  }

  /** Called once for each request. Only the first requests after each drain() are sampled. */
  shouldSampleRequest(): boolean {
    this.#requestsSeen += 1;
    if (this.#requestsSeen <= this.#limits.requests) return true;
    this.#countLost();
    return false;
  }

  mark(stage: SlotStage, slot: number, atMs = this.#nowMs()): void {
    this.times.mark(stage, slot, atMs);
  }

  markApplied(slot: number, revision: number): void {
    this.times.mark('applied', slot, this.#nowMs(), revision);
  }

  recordVotes(slot: number, votes: readonly number[]): void {
    this.times.recordVotes(slot, votes);
  }

  nowMs(): number {
    return this.#nowMs();
  }

  step(step: Step): void {
    if (step.type === 'leading') this.#setLeader(this.#replicaId, step.why);
    if (step.type === 'following') this.#setLeader(step.leader, '');
    if (ELECTION_STEPS.has(step.type))
      this.#electionSteps = [
        ...this.#electionSteps.slice(1 - ELECTION_STEPS_KEPT),
        stepJson(this.#replicaId, this.#nowMs(), step),
      ];
    if (!this.isRecording) return;
    const isSampledOut =
      'slot' in step && !this.times.isSampled(step.slot, () => this.#shouldSampleSlot(step.slot));
    if (isSampledOut || this.#steps.length >= this.#limits.steps) {
      this.#countLost();
      return;
    }
    this.#steps.push(stepJson(this.#replicaId, this.#nowMs(), step));
    this.#notify();
  }

  /** The steps of the latest elections, as this replica took part in them. */
  get elections(): readonly JsonFields[] {
    return this.#electionSteps;
  }

  /** Returns what has happened since the last call. */
  drain(): RecordedSteps {
    const drained = { steps: this.#steps, lost: this.#lostCount };
    // Choose the smallest stride at which as many slots as were just seen would stay within the limit.
    while (this.#slotsSeen > this.#limits.slots * this.#samplingStride) this.#samplingStride *= 2;
    while (this.#samplingStride > 1 && this.#slotsSeen * 2 <= this.#limits.slots * this.#samplingStride)
      this.#samplingStride /= 2;
    this.#steps = [];
    this.#lostCount = 0;
    this.#hasNotified = false;
    this.#requestsSeen = 0;
    this.#slotsSampled = 0;
    this.#slotsSeen = 0;
    return drained;
  }

  #shouldSampleSlot(slot: number): boolean {
    this.#slotsSeen += 1;
    if (slot % this.#samplingStride !== 0 || this.#slotsSampled >= this.#limits.slots) return false;
    this.#slotsSampled += 1;
    return true;
  }

  #countLost(): void {
    this.#lostCount += 1;
    this.#notify();
  }

  #notify(): void {
    if (this.#hasNotified) return;
    this.#hasNotified = true;
    this.#onNewSteps();
  }

  #setLeader(leader: number, why: string): void {
    this.leadership = { leader, since: this.#nowMs(), why };
  }
}
