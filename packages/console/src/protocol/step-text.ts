/** Descriptions of steps, written for readers who are not familiar with Paxos. */
import type { Step, Stage } from './step.js';

export const STAGE_WORDS: Readonly<Record<Stage, string>> = {
  accepted: 'accepted',
  durable: 'on disk',
  chosen: 'chosen',
  applied: 'applied',
};

export const STAGE_HELP: Readonly<Record<Stage, string>> = {
  accepted: 'The replica took the change, and writes it to its disk.',
  durable: 'The change is on the disk of this replica. It has told the leader so.',
  chosen: 'More than half of the replicas have it on disk. Nothing can undo it now.',
  applied: 'Whoever reads at this replica sees the change.',
};

const VALUES: Readonly<Record<string, string>> = {
  batch: 'changes',
  configuration: 'new members',
  noop: 'nothing (it fills a gap)',
};

export function valueWord(value: string, commands: number): string {
  if (value === 'batch' || value === '')
    return commands === 1 ? '1 change' : `${commands || ''} changes`.trim();
  return VALUES[value] ?? value;
}

/** Labels for commands that have no key. */
const KINDS: Readonly<Record<string, string>> = {
  'open-session': 'client arrives',
  'keep-alive': 'client is alive',
  'close-session': 'client leaves',
  'lease-grant': 'new lease',
  'lease-keep-alive': 'lease goes on',
  'expire-leases': 'leases end',
  outcome: 'what became of it?',
  'keyed-outcome': 'what became of it?',
};

/** The labels of the commands that only keep sessions and leases alive, or remove those that have ended. */
export const KEEP_ALIVE_LABELS: ReadonlySet<string> = new Set(
  ['open-session', 'keep-alive', 'close-session', 'lease-keep-alive', 'expire-leases'].map((kind) =>
    commandWord(kind),
  ),
);

/** What a command does, in a few words. */
export function commandWord(kind: string, key?: string | null): string {
  return typeof key === 'string' ? `${kind} ${key}` : (KINDS[kind] ?? kind.replaceAll('-', ' '));
}

/** Descriptions of messages. Messages not listed here are shown by name (WIRE.md). */
const MESSAGES: Readonly<Record<string, string>> = {
  probe: 'would you let me lead?',
  'probe-answer': 'answers whether it would',
  prepare: 'asks for a promise',
  promise: 'promises, and says what it has accepted',
  nack: 'refuses: it has promised more',
  accept: 'sends a value to accept',
  accepted: 'says that the value is on its disk',
  heartbeat: 'says that it leads, and how far the log is chosen',
  'heartbeat-answer': 'says that it still follows',
  fetch: 'asks for chosen values that it lacks',
  chosen: 'sends chosen values',
  'take-over': 'asks it to lead',
  forward: 'passes on the request of a client',
  'forward-reply': 'answers the request that was passed on',
  report: 'says how it is',
};

/** What happened, in a sentence. */
export function stepSentence(step: Step): string {
  const { type, replica, slot, ballot, to, from } = step;
  const who = `Replica ${replica}`;
  switch (type) {
    case 'received':
      if (from === 'client') return `A client asks replica ${replica} to ${request(step)}.`;
      return from === 'self'
        ? `${who} itself wants to ${request(step)}.`
        : `${who} takes over the request of replica ${from}.`;
    case 'forwarded':
      return `${who} does not lead, so it passes the request on to replica ${to}.`;
    case 'read':
      return step.phase === 'asked'
        ? `${who} asks the others whether it still leads. Otherwise it might show an old value.`
        : `A majority says yes: what ${who.toLowerCase()} has is the latest.`;
    case 'answered':
      return step.error ? `${who} answers with ${step.error}.` : `${who} answers.`;
    case 'proposed':
      return `${who} leads. It gives ${step.value === 'batch' ? 'the change' : valueWord(step.value ?? '', 0)} slot ${slot} of the log, and sends it to all.`;
    case 'accepted':
      return `${who} accepts it in slot ${slot}, and begins to write it to its disk.`;
    case 'durable':
      return `Slot ${slot} is on the disk of replica ${replica}.`;
    case 'chosen':
      return `${who} knows that slot ${slot} is chosen: more than half have it on disk.`;
    case 'applied':
      return `${who} applies it: who reads here sees it from now on (revision ${step.revision}).`;
    case 'probing':
      return `${who} asks whether the others would let it lead: ${step.why}.`;
    case 'preparing':
      return `${who} stands for election with ballot ${ballot}.`;
    case 'promised':
      return `${who} promises replica ${to} to accept nothing below ballot ${ballot}, and says what it has accepted.`;
    case 'leading':
      return `${who} has the promises of a majority, and leads.`;
    case 'following':
      return step.leader === 0 ? `${who} knows of no leader.` : `${who} follows replica ${step.leader}.`;
    case 'role-killed':
      return `The ${step.role} of replica ${replica} is killed.`;
    case 'role-restored':
      return `The ${step.role} of replica ${replica} is back.`;
    case 'started':
      return `${who} starts.`;
    case 'stopped':
      return `${who} stops.`;
    case 'message':
      return messageSentence(step);
    case 'verdict':
      return step.rule ? `Rule ${step.rule} is broken: ${step.text}` : (step.text ?? 'All rules held.');
    default:
      return type;
  }
}

function messageSentence({ from, to, message = '', slot, ballot, arrives }: Step): string {
  const what = MESSAGES[message] ?? message;
  const about = [slot === undefined ? '' : `slot ${slot}`, ballot === undefined ? '' : `ballot ${ballot}`]
    .filter((each) => each !== '')
    .join(', ');
  const lost = arrives === null ? ' The message is lost.' : '';
  return `Replica ${from} to replica ${to}: ${what}${about === '' ? '' : ` (${about})`}.${lost}`;
}

function request({ kind = 'do something', key }: Step): string {
  const verb = kind.replaceAll('-', ' ');
  return typeof key === 'string' ? `${verb} “${key}”` : verb;
}
