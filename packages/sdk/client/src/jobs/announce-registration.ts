/** Tells a test cluster with a manual clock, if this process has one, that a worker is about to take jobs. */
import { channel } from 'node:diagnostics_channel';
import { WORKER_REGISTRATION_CHANNEL } from '@kvd/store-protocol';

const registrations = channel(WORKER_REGISTRATION_CHANNEL);

/** Returns a function to call when the registration has succeeded or failed. It may be called more than once. */
export function announceRegistration(): () => void {
  let onEnded = (): void => undefined;
  if (registrations.hasSubscribers)
    registrations.publish(new Promise<void>((resolve) => (onEnded = resolve)));
  return onEnded;
}
