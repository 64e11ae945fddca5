/**
 * Checks that the main loop leaves out only the steps that have nothing to do (log/core/src/loop.ts). After each run, it has
 * the loop make a full pass, which must have no effect. Without this, the next tick would hide a missed wake-up as a delay.
 */
import type { ReplicatedLog } from '@kvd/log-core';
import type { VirtualClock } from '../run/clock.js';
import { liveness } from './violation.js';

export function checkWakeUps(
  log: ReplicatedLog,
  clock: VirtualClock,
  fail: (violation: Error) => void,
): void {
  const { loop, node, requests, ports, service } = log.internals;
  /** Every message, write and deferred task is an event of the clock. */
  const progress = (): readonly unknown[] => [
    clock.events,
    node.softState,
    log.handle.leadership.term,
    ports.state.appliedThrough,
    requests.unanswered,
    service.slotUrgency(),
  ];
  const drain = loop.drain.bind(loop);
  loop.drain = (input) => {
    drain(input);
    // A run that is in progress or scheduled has yet to do its work.
    if (loop.isRunning || loop.isDrainScheduled || log.handle.loop.phase !== 'running') return;
    const before = progress();
    loop.due.service = true;
    loop.due.notifier = true;
    drain(input);
    if (progress().some((value, at) => value !== before[at]))
      fail(
        liveness(
          'missed-wake-up',
          `replica ${log.identity.replicaId} had work left after a run of its main loop`,
        ),
      );
  };
}
