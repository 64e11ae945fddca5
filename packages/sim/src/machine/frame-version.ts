/**
 * Determines the cluster version that a peer frame requires of its receiver. A real release with a lower version cannot
 * decode the frame and closes the connection; in the simulator, it simply does not receive the frame.
 */
import { type Configuration, clusterVersionOf, type Value } from '@kvd/paxos';
import { HOST_MESSAGES_VERSION, CHOSEN_NOTIFICATION_VERSION, TOKENS_VERSION } from '@kvd/protocol';
import { decodePeerFrame, type PeerMessage } from '@kvd/replica';

/** The message types that were introduced with `CHOSEN_NOTIFICATION_VERSION`. */
const CHOSEN_NOTIFICATION_TYPES: ReadonlySet<PeerMessage['type']> = new Set([
  'eager-answer',
  'notice',
  'forward-answer',
]);

export function requiredVersionOfFrame(frame: Uint8Array): number {
  let version = 0;
  decodePeerFrame(frame, ({ message }) => {
    for (const configuration of configurationsIn(message))
      version = Math.max(version, clusterVersionOf(configuration));
    if (message.type === 'forward-asked') version = Math.max(version, TOKENS_VERSION);
    if (message.type === 'owner-message') version = Math.max(version, HOST_MESSAGES_VERSION);
    if (CHOSEN_NOTIFICATION_TYPES.has(message.type)) version = Math.max(version, CHOSEN_NOTIFICATION_VERSION);
  });
  return version;
}

function configurationsIn(message: PeerMessage): readonly Configuration[] {
  switch (message.type) {
    case 'accept':
      return inValues([message.value]);
    case 'promise':
      return inValues(message.accepted.map(({ value }) => value));
    case 'chosen':
      return inValues(message.entries.map(({ value }) => value));
    case 'snapshot-chunk':
      return message.configurations.map(({ configuration }) => configuration);
    default:
      return [];
  }
}

function inValues(values: readonly Value[]): readonly Configuration[] {
  return values.flatMap((value) => (value.type === 'configuration' ? [value.configuration] : []));
}
