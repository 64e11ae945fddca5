/**
 * Determines the cluster version (feature level) that a replica must support to decode a frame from a peer. The
 * simulator uses it to imitate old releases in rolling upgrades. A real old release cannot decode a newer frame and
 * closes the connection; a simulated one simply does not receive the frame.
 */
import { type Configuration, clusterVersionOf, type Value } from '@kvd/paxos';
import { versionOf } from '@kvd/protocol';
import { decodePeerFrame, type PeerMessage } from '@kvd/store-service';

/** The version that introduced each message type. The types that are not listed have always existed. */
const VERSION_OF_MESSAGE: Partial<Record<PeerMessage['type'], number>> = {
  // A forwarded client request that carries the client's auth token.
  'forward-asked': versionOf('tokens'),
  // A message between the daemons that host the replicas.
  'owner-message': versionOf('host-messages'),
  // With these three, replicas tell each other promptly that slots have been chosen.
  'eager-answer': versionOf('chosen-notification'),
  notice: versionOf('chosen-notification'),
  'forward-answer': versionOf('chosen-notification'),
  ping: versionOf('sites'),
  pong: versionOf('sites'),
  'manual-transfer': versionOf('sites'),
  'freshness-request': versionOf('bounded-reads'),
  'freshness-proof': versionOf('bounded-reads'),
  'cannot-lead': versionOf('follower-status'),
  'snapshot-agreed': versionOf('copied-states'),
  'repair-request': versionOf('history-repair'),
  'repair-reply': versionOf('history-repair'),
  'catch-up-progress': versionOf('follower-status'),
};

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
