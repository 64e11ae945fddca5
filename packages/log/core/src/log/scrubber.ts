/**
 * Reads all chosen slots of the log in the background, and then the service's snapshots, so that damage is repaired
 * before a second copy suffers it too. It takes one small step per tick, and fewer while commands arrive.
 */
import type { Slot } from '@kvd/paxos';
import { PAGE_BYTES_MAX } from '@kvd/protocol/base';
import type { ReplicaContext } from '../replica-context.js';
import type { HistoryRepairer } from './history-repairer.js';

const FIRST_PASS_MS = 1_000;
/** A step ends at either limit. */
const IDLE_STEP = { slots: 1024, bytes: PAGE_BYTES_MAX };
/** While the log is being written, a smaller step is taken, once in BUSY_TICKS. That is about 1 MiB a second. */
const BUSY_STEP = { slots: 256, bytes: PAGE_BYTES_MAX / 4 };
const BUSY_TICKS = 5;

type Pass =
  | { readonly type: 'log'; fromSlot: Slot; readonly throughSlot: Slot }
  | { readonly type: 'service' };

export interface ScrubberDependencies
  extends Pick<
    ReplicaContext,
    'options' | 'ports' | 'service' | 'logDriver' | 'tracer' | 'toTicks' | 'isStopped'
  > {
  readonly repairer: HistoryRepairer;
}

export class Scrubber {
  private pass: Pass | null = null;
  private ticksUntilPass: number;
  private isStepping = false;
  private ticksSinceStep = 0;
  private chosenAtLastTick: Slot = 0;

  constructor(private readonly deps: ScrubberDependencies) {
    const isEnabled = deps.options.scrubIntervalMs !== undefined;
    this.ticksUntilPass = isEnabled ? deps.toTicks(FIRST_PASS_MS) : Number.POSITIVE_INFINITY;
  }

  /** Begins a pass as soon as none is running. */
  scrubSoon(): void {
    this.ticksUntilPass = 0;
  }

  tick(): void {
    const { options, logDriver, toTicks } = this.deps;
    const { truncatedThrough, chosenThrough } = logDriver;
    const isBusy = chosenThrough !== this.chosenAtLastTick;
    this.chosenAtLastTick = chosenThrough;
    this.ticksUntilPass -= 1;
    this.ticksSinceStep += 1;
    if (this.pass === null && this.ticksUntilPass <= 0) {
      this.pass = { type: 'log', fromSlot: truncatedThrough + 1, throughSlot: chosenThrough };
      this.ticksUntilPass = toTicks(options.scrubIntervalMs ?? Number.POSITIVE_INFINITY);
    }
    if (
      this.pass === null ||
      this.isStepping ||
      logDriver.hasFailed ||
      (isBusy && this.ticksSinceStep < BUSY_TICKS)
    )
      return;
    this.isStepping = true;
    this.ticksSinceStep = 0;
    if (this.pass.type === 'log') this.scrubLog(this.pass, isBusy ? BUSY_STEP : IDLE_STEP);
    else this.scrubService();
  }

  private scrubLog(pass: Extract<Pass, { type: 'log' }>, step: typeof IDLE_STEP): void {
    const { ports, logDriver, repairer, tracer } = this.deps;
    const { history } = ports.log;
    const fromSlot = Math.max(pass.fromSlot, logDriver.truncatedThrough + 1);
    if (history === undefined || fromSlot > pass.throughSlot) return this.scrubService();
    history.scan(
      fromSlot,
      Math.min(pass.throughSlot, fromSlot + step.slots - 1),
      step.bytes,
      (error, page) => {
        if (this.deps.isStopped()) return;
        if (error !== null) tracer.event('error', 'log-read-failed', { error: error.message });
        pass.fromSlot = error === null ? page.throughSlot + 1 : fromSlot + step.slots;
        const damaged = error === null ? page.damaged.map(({ slot }) => slot) : [];
        const slot = damaged.find((each) => !repairer.awaitsRepair(each));
        if (slot === undefined) this.isStepping = false;
        else
          repairer.repair(slot, () => {
            this.isStepping = false;
          });
      },
    );
  }

  private scrubService(): void {
    const end = (isFinished: boolean): void => {
      this.isStepping = false;
      this.pass = isFinished ? null : { type: 'service' };
    };
    const { service } = this.deps;
    if (service.scrub === undefined) end(true);
    else service.scrub(end);
  }
}
