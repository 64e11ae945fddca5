/**
 * Has the leader append the events of its outbox to the log (MACHINE.md, "Events").
 *
 * Rule E3: a leader publishes only once it has applied all that earlier leaders have committed, and one entry at a time.
 * Why safe: each entry then continues the events that the log has, and all parts of a large command come from one machine.
 */
import type { LogHandle } from '@kvd/log-core';
import { supports } from '@kvd/protocol';
import { type Chunk, chunksOf } from '@kvd/protocol/machine';
import { proposeHere } from './requests.js';
import type { MachineState } from './state/machine-state.js';

export class EventPublisher {
  /** The further parts of a large command. */
  private unfinished: { readonly term: number; readonly chunks: Iterator<Chunk, undefined> } | null = null;
  /** `gathering` lasts to the end of the turn, so that the entry shares a slot with the commands that follow the results. */
  private phase: 'idle' | 'gathering' | 'due' | 'proposing' | 'failed' = 'idle';

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'driver' | 'metadata' | 'ports'>,
    private readonly service: { readonly leaderTerm: number },
  ) {}

  /** Called while the outbox has events. */
  pump(): void {
    if (this.phase !== 'idle' && this.phase !== 'due') return;
    const term = this.service.leaderTerm;
    if (term === 0 || !supports(this.log.cluster.version, 'events')) return;
    if (this.phase === 'due') return this.publish(term);
    this.phase = 'gathering';
    this.state.ports.endOfTurn(this.onGathered);
  }

  tick(): void {
    if (this.phase === 'failed') this.phase = 'idle';
  }

  private readonly onGathered = (): void => {
    this.phase = 'due';
    this.log.loop.drain();
  };

  private publish(term: number): void {
    const { driver, metadata } = this.state;
    const after = metadata.publishedIndex;
    driver.outbox.dropThrough(after);
    const chunks = this.unfinished?.term === term ? this.unfinished.chunks : chunksOf(driver.outbox.pending);
    const chunk = chunks.next().value;
    this.unfinished = null;
    if (chunk === undefined) return;
    this.phase = 'proposing';
    const lastIndex = Math.max(after, chunk.lastIndex);
    proposeHere(this.log, { type: 'events', after, lastIndex, chunk: chunk.bytes }, (hasTakenEffect) => {
      this.phase = hasTakenEffect ? 'idle' : 'failed';
      if (hasTakenEffect && chunk.lastIndex === 0) this.unfinished = { term, chunks };
    });
  }
}
