/** The messages between replicas, as the player sees them. */
import { formatBallot, type LogEntry } from '@kvd/paxos';
import type { PeerMessage } from '@kvd/replica';
import { valueText } from '@kvd/sim';

/** A message that waits on its way until the player decides about it. */
export interface Letter {
  readonly id: number;
  readonly from: number;
  readonly to: number;
  readonly type: string;
  /** What it says, in a sentence. */
  readonly says: string;
  /** True when only the player lets it through. */
  readonly isHeld: boolean;
}

const entryText = ({ slot, ballot, value, chosen }: LogEntry): string =>
  `${valueText(value)} in slot ${slot} ${chosen ? 'as chosen' : `at ${formatBallot(ballot)}`}`;

/** What the message says. Null: it passes unseen, as heartbeats do unless somebody asks for them. */
export function sayingOf(message: PeerMessage, showsHeartbeats: boolean): string | null {
  const ballot = 'ballot' in message ? formatBallot(message.ballot) : '';
  switch (message.type) {
    case 'prepare':
      return `Promise me ballot ${ballot}. What have you accepted?`;
    case 'promise':
      return `I promise ${ballot}. I have ${message.accepted.map(entryText).join(', ') || 'nothing new to you'}.`;
    case 'nack':
      return `No: I have promised ${formatBallot(message.promised)}.`;
    case 'accept':
      return `Accept ${valueText(message.value)} in slot ${message.slot}, at ballot ${ballot}.`;
    case 'accepted':
      return `I have slot ${message.slots.join(' and ')} on disk, at ballot ${ballot}.`;
    case 'notice':
      return `What I sent at ${ballot} is chosen, up to slot ${message.chosenThrough}.`;
    case 'fetch':
      return `Send me what was chosen from slot ${message.fromSlot} on.`;
    case 'chosen':
      return `Chosen: ${message.entries.map(({ slot, value }) => `${valueText(value)} in slot ${slot}`).join(', ') || `all up to slot ${message.chosenThrough}`}.`;
    case 'heartbeat':
      return showsHeartbeats
        ? `I lead with ${ballot}. All up to slot ${message.chosenThrough} is chosen.`
        : null;
    case 'heartbeat-answer':
      return showsHeartbeats ? `I still follow ${ballot}.` : null;
    default:
      return null;
  }
}
