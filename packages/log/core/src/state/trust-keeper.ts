/** Holds the current value of the table in state-trust.ts, and performs the effects of its transitions. */
import { messageOf } from '@kvd/protocol';
import type { StateFlag } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
import { initialTrust, type TrustEffect, type TrustEvent, transition } from './state-trust.js';
import { TrustView } from './trust-view.js';

export type TrustKeeperDependencies = Pick<ReplicaContext, 'options' | 'ports' | 'node' | 'tracer'>;

export class TrustKeeper extends TrustView {
  constructor(private readonly deps: TrustKeeperDependencies) {
    const { options, ports, node } = deps;
    const hasFlag = (flag: StateFlag): boolean => ports.stateFlags?.has(flag) === true;
    const through = options.witness === true ? 0 : node.chosenThrough;
    super(initialTrust(hasFlag, through, ports.state.durableThrough), ports.state);
  }

  /** @throws if the event has a prerequisite, and the disk fails. Nothing has changed then. */
  dispatch(event: TrustEvent): void {
    const { prerequisite, next, effects } = transition(this.current, event);
    if (prerequisite !== undefined) this.deps.ports.stateFlags?.set(prerequisite.flag, prerequisite.value);
    this.current = next;
    for (const effect of effects) this.perform(effect);
  }

  private perform(effect: TrustEffect): void {
    const { ports, tracer } = this.deps;
    switch (effect.type) {
      case 'write-flag':
        try {
          ports.stateFlags?.set(effect.flag, effect.value);
        } catch (error) {
          tracer.event('warn', 'not-noted', { reason: messageOf(error) });
        }
        return;
      case 'report-contest':
        return tracer.event('error', 'state-contested', { slot: effect.slot });
      case 'report-stuck': {
        const { details, ...failure } = effect.error.failure;
        const help = 'docs/guide/BACKUP.md, "A command cannot be applied"';
        return tracer.event('error', 'apply-failed', { ...failure, ...details, help });
      }
    }
  }
}
