/**
 * Determines the cluster version (feature level) that a replica must support to decode a frame from a peer. The
 * simulator uses it to imitate old releases in rolling upgrades. A real old release cannot decode a newer frame and
 * closes the connection; a simulated one simply does not receive the frame.
 */
import { type Configuration, clusterVersionOf, type Value } from '@kvd/paxos';
import { decodePeerFrame, type PeerMessage } from '@kvd/store-service';

/** The version that introduced each message type that a replica of the minimum version does not know. */
const VERSION_OF_MESSAGE: Partial<Record<PeerMessage['type'], number>> = {};

/** The highest version required by any message type, or any membership configuration, in the frame. 0 if none is. */
export function requiredVersionOfFrame(frame: Uint8Array): number {
  let version = 0;
  decodePeerFrame(frame, ({ message }) => {
    for (const configuration of configurationsIn(message))
      version = Math.max(version, clusterVersionOf(configuration));
    version = Math.max(version, VERSION_OF_MESSAGE[message.type] ?? 0);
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
