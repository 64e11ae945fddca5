/**
 * Reads the service's snapshots and all chosen slots of the log in the background, so that damage is repaired before a
 * second copy suffers it too. It takes one small step per tick, and fewer while commands arrive.
 *
 * Rule: it reads the disk and not the page cache, takes turns between the log and the service, and continues after a
 *   restart where it has stopped. (L10)
 * Why: otherwise a large replica that restarts daily would check the same slots each day, and never its snapshot.
 */
import type { Slot } from '@kvd/paxos';
import { messageOf, PAGE_BYTES_MAX } from '@kvd/protocol';
import type { DamagedSlot, LogMaintenance } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
import type { LogRepairer } from './log-repairer.js';

const FIRST_PASS_MS = 1_000;
/** A pass records its position this often, and when the replica stops. */
const SAVE_EVERY_MS = 60_000;
/** A step ends at either limit. */
const IDLE_STEP = { slots: 1024, bytes: PAGE_BYTES_MAX };
/** While the log is being written, a smaller step is taken, once in BUSY_TICKS. That is about 1 MiB a second. */
const BUSY_STEP = { slots: 256, bytes: PAGE_BYTES_MAX / 4 };
const BUSY_TICKS = 5;

interface Pass {
  /** The slot after which an earlier process has left it, or 0. */
  readonly resumedAfter: Slot;
  scrubbedThrough: Slot;
  readonly throughSlot: Slot;
  isServiceDone: boolean;
  isServiceNext: boolean;
  unsavedTicks: number;
}

export interface ScrubberDependencies
  extends Pick<
    ReplicaContext,
    'options' | 'ports' | 'service' | 'logDriver' | 'tracer' | 'toTicks' | 'isStopped'
  > {
  readonly repairer: LogRepairer;
}

export class Scrubber {
  private pass: Pass | null = null;
  private ticksUntilPass: number;
  private isStepping = false;
  private ticksSinceStep = 0;
  private chosenAtLastTick: Slot = 0;
  /** The position on disk. */
  private savedSlot: Slot = 0;

  constructor(private readonly deps: ScrubberDependencies) {
    const isEnabled = deps.options.scrubIntervalMs !== undefined;
    this.ticksUntilPass = isEnabled ? deps.toTicks(FIRST_PASS_MS) : Number.POSITIVE_INFINITY;
    this.tolerateFailure(() => {
      this.savedSlot = deps.ports.scrubPosition?.read() ?? 0;
    });
  }

  /** Begins a pass as soon as none is running. */
  scrubSoon(): void {
    this.ticksUntilPass = 0;
  }

  close(): void {
    if (this.pass !== null)
      this.save(this.pass.scrubbedThrough < this.pass.throughSlot ? this.pass.scrubbedThrough : 0);
  }

  tick(): void {
    const { logDriver, toTicks } = this.deps;
    const isBusy = logDriver.chosenThrough !== this.chosenAtLastTick;
    this.chosenAtLastTick = logDriver.chosenThrough;
    this.ticksUntilPass -= 1;
    this.ticksSinceStep += 1;
    if (this.pass === null && this.ticksUntilPass <= 0) this.beginPass();
    const { pass } = this;
    if (pass === null) return;
    pass.unsavedTicks += 1;
    if (pass.unsavedTicks % toTicks(SAVE_EVERY_MS) === 0) this.save(pass.scrubbedThrough);
    if (this.isStepping || logDriver.hasFailed || (isBusy && this.ticksSinceStep < BUSY_TICKS)) return;
    this.ticksSinceStep = 0;
    this.step(pass, isBusy ? BUSY_STEP : IDLE_STEP);
  }

  private beginPass(): void {
    const { options, logDriver, service, toTicks } = this.deps;
    const resumedAfter = this.savedSlot;
    this.pass = {
      resumedAfter,
      scrubbedThrough: resumedAfter,
      throughSlot: logDriver.chosenThrough,
      isServiceDone: service.scrub === undefined,
      isServiceNext: true,
      unsavedTicks: 0,
    };
    this.ticksUntilPass = toTicks(options.scrubIntervalMs ?? Number.POSITIVE_INFINITY);
  }

  private step(pass: Pass, size: typeof IDLE_STEP): void {
    const { ports, logDriver, service } = this.deps;
    const { maintenance } = ports.log;
    pass.scrubbedThrough = Math.max(pass.scrubbedThrough, logDriver.deletedThrough);
    const isLogDone = maintenance === undefined || pass.scrubbedThrough >= pass.throughSlot;
    if (isLogDone && pass.isServiceDone) return this.endPass(pass);
    const isServiceTurn = isLogDone || (pass.isServiceNext && !pass.isServiceDone);
    pass.isServiceNext = !isServiceTurn;
    this.isStepping = true;
    if (!isServiceTurn) return this.scrubLog(maintenance, pass, size);
    service.scrub?.(pass.resumedAfter, (isFinished) => {
      this.isStepping = false;
      pass.isServiceDone = isFinished;
    });
  }

  private endPass({ resumedAfter }: Pass): void {
    this.pass = null;
    this.save(0);
    // The slots before that position have not been read since this process started.
    if (resumedAfter > 0) this.scrubSoon();
  }

  private scrubLog(maintenance: LogMaintenance, pass: Pass, size: typeof IDLE_STEP): void {
    const fromSlot = pass.scrubbedThrough + 1;
    const throughSlot = Math.min(pass.throughSlot, fromSlot + size.slots - 1);
    const end = (slot: Slot): void => {
      pass.scrubbedThrough = slot;
      this.isStepping = false;
    };
    maintenance.scan(
      fromSlot,
      throughSlot,
      size.bytes,
      (error, page) => {
        if (this.deps.isStopped()) return;
        if (error === null) return this.repair(maintenance, page.damaged, () => end(page.throughSlot));
        this.deps.tracer.event('error', 'log-read-failed', { error: error.message });
        end(throughSlot);
      },
      'disk',
    );
  }

  /** The page cache may still have what the disk has lost. The peers are asked for the rest. */
  private repair(maintenance: LogMaintenance, found: readonly DamagedSlot[], done: () => void): void {
    const { repairer, tracer, isStopped } = this.deps;
    const damaged = found.filter(({ slot }) => !repairer.isKnownDamaged(slot));
    const [first] = damaged;
    if (first === undefined) return done();
    const slots = new Set(damaged.map(({ slot }) => slot));
    const askPeers = (): void => repairer.repair(first.slot, done);
    maintenance.scan(first.slot, Math.max(...slots), PAGE_BYTES_MAX, (error, page) => {
      if (isStopped()) return;
      const cached = error === null ? page.entries.filter(({ slot }) => slots.has(slot)) : [];
      if (cached.length === 0) return askPeers();
      tracer.event('warn', 'log-damaged', { slot: first.slot, slots: cached.length, reason: first.reason });
      repairer.store(cached, `${first.reason}; it was copied from the page cache`, askPeers);
    });
  }

  private save(slot: Slot): void {
    if (slot === this.savedSlot) return;
    this.savedSlot = slot;
    this.tolerateFailure(() => this.deps.ports.scrubPosition?.write(slot));
  }

  /** Without its position, a pass only begins earlier. */
  private tolerateFailure(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.deps.tracer.event('warn', 'not-noted', { reason: messageOf(error) });
    }
  }
}
