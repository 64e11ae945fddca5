/**
 * Determines the cluster version that a peer frame requires of its receiver. A real release with a lower version cannot
 * decode the frame and closes the connection; in the simulator, it simply does not receive the frame.
 */
import { type Configuration, levelOf, type Value } from '@kvd/paxos';
import { OWNERS_LEVEL, PROMPT_LEVEL, TOKENS_LEVEL } from '@kvd/protocol';
import { decodePeerFrame, type PeerMessage } from '@kvd/replica';

const PROMPT: ReadonlySet<PeerMessage['type']> = new Set(['eager-answer', 'notice', 'forward-answer']);

export function requiredLevelOfFrame(frame: Uint8Array): number {
  let level = 0;
  decodePeerFrame(frame, ({ message }) => {
    for (const configuration of configurationsIn(message)) level = Math.max(level, levelOf(configuration));
    if (message.type === 'forward-asked') level = Math.max(level, TOKENS_LEVEL);
    if (message.type === 'owner-message') level = Math.max(level, OWNERS_LEVEL);
    if (PROMPT.has(message.type)) level = Math.max(level, PROMPT_LEVEL);
  });
  return level;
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
