/**
 * Determines the cluster version (feature level) that a replica must support to decode a frame from a peer. The
 * simulator uses it to imitate old releases in rolling upgrades. A real old release cannot decode a newer frame and
 * closes the connection; a simulated one simply does not receive the frame.
 */
import { type Configuration, clusterVersionOf, type Value } from '@kvd/paxos';
import { HOST_MESSAGES_VERSION, CHOSEN_NOTIFICATION_VERSION, TOKENS_VERSION } from '@kvd/protocol';
import { decodePeerFrame, type PeerMessage } from '@kvd/replica';

/** The message types with which replicas tell each other promptly that slots have been chosen. */
const CHOSEN_NOTIFICATION_TYPES: ReadonlySet<PeerMessage['type']> = new Set([
  'eager-answer',
  'notice',
  'forward-answer',
]);

/** The highest version required by any message type, or any membership configuration, in the frame. 0 if none is. */
export function requiredVersionOfFrame(frame: Uint8Array): number {
  let version = 0;
  decodePeerFrame(frame, ({ message }) => {
    for (const configuration of configurationsIn(message))
      version = Math.max(version, clusterVersionOf(configuration));
    // `forward-asked` is a forwarded client request that carries the client's auth token.
    if (message.type === 'forward-asked') version = Math.max(version, TOKENS_VERSION);
    // `owner-message` is a message between the daemons that host the replicas.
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
