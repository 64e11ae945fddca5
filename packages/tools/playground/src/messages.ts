/** Describes the Paxos messages between replicas in plain sentences, for the player of the playground web page. */
import { formatBallot, type SlotEntry } from '@kvd/paxos';
import type { PeerMessage } from '@kvd/store-service';
import { valueText } from '@kvd/sim';

/** A message that stays in flight until the player decides what happens to it. */
export interface InFlightMessage {
  readonly id: number;
  readonly from: number;
  readonly to: number;
  readonly type: string;
  /** The message's content, as a sentence. */
  readonly description: string;
  /** True if the message is held, so that only an explicit move delivers it. */
  readonly isHeld: boolean;
}

/** The values that are not puts, by the names under which the simulator records them. */
const VALUE_NAMES: Readonly<Record<string, string>> = { empty: 'a no-op', members: 'a configuration' };

/** Names a value in a sentence. */
export const describeValue = (value: string): string => VALUE_NAMES[value] ?? value;

const entryText = ({ slot, ballot, value, chosen }: SlotEntry): string =>
  `${describeValue(valueText(value))} in slot ${slot} ${chosen ? 'as chosen' : `at ${formatBallot(ballot)}`}`;

/**
 * Describes the message in a sentence. Returns null for a hidden message; heartbeats are hidden unless the player turns
 * them on.
 */
export function describeMessage(message: PeerMessage, showsHeartbeats: boolean): string | null {
  const ballot = 'ballot' in message ? formatBallot(message.ballot) : '';
  switch (message.type) {
    case 'prepare':
      return `Promise ballot ${ballot}, and report what you have accepted.`;
    case 'promise':
      return `I promise ${ballot}. I have accepted ${message.accepted.map(entryText).join(', ') || 'nothing that you are missing'}.`;
    case 'nack':
      return `Rejected: I have promised ${formatBallot(message.promised)}.`;
    case 'accept':
      return `Accept ${describeValue(valueText(message.value))} in slot ${message.slot}, at ballot ${ballot}.`;
    case 'accepted':
      return `I have slot ${message.slots.join(' and ')} on disk, at ballot ${ballot}.`;
    case 'notice':
      return `My proposals at ${ballot} are chosen, up to slot ${message.chosenThrough}.`;
    case 'fetch':
      return `Send me the chosen values, starting at slot ${message.fromSlot}.`;
    case 'chosen':
      return `Chosen: ${message.entries.map(({ slot, value }) => `${describeValue(valueText(value))} in slot ${slot}`).join(', ') || `all slots up to ${message.chosenThrough}`}.`;
    case 'heartbeat':
      return showsHeartbeats
        ? `I am the leader at ballot ${ballot}. All slots up to ${message.chosenThrough} are chosen.`
        : null;
    case 'heartbeat-answer':
      return showsHeartbeats ? `I still follow ${ballot}.` : null;
    default:
      return null;
  }
}
