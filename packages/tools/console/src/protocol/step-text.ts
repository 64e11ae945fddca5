/**
 * The console's labels and sentences for steps: the protocol events that replicas report, such as "replica 2 accepted
 * slot 7" (step.ts). They are written for users who are not familiar with Paxos.
 */
import type { Step, Stage } from './step.js';

/** Labels for the stages through which a log slot passes on each replica. */
export const STAGE_LABELS: Readonly<Record<Stage, string>> = {
  accepted: 'accepted',
  durable: 'on disk',
  chosen: 'chosen',
  applied: 'applied',
};

export const STAGE_HELP: Readonly<Record<Stage, string>> = {
  accepted: 'The replica has accepted the value and is writing it to disk.',
  durable: 'The value is durable on this replica, which has acknowledged it to the leader.',
  chosen: 'A majority of the replicas have the value on disk, so it can never change (Raft: committed).',
  applied: 'Reads on this replica see the change.',
};

const VALUES: Readonly<Record<string, string>> = {
  batch: 'changes',
  configuration: 'a membership change',
  noop: 'a no-op',
};

/** Describes a slot's value by its kind. `commands` is the number of commands in a batch, or 0 if unknown. */
export function describeValue(value: string, commands: number): string {
  if (value === 'batch' || value === '')
    return commands === 1 ? '1 change' : `${commands || ''} changes`.trim();
  return VALUES[value] ?? value;
}

/** Labels for commands that have no key. */
const KINDS: Readonly<Record<string, string>> = {
  'open-session': 'open session',
  'keep-alive': 'session keep-alive',
  'close-session': 'close session',
  'lease-grant': 'grant lease',
  'lease-keep-alive': 'lease keep-alive',
  'expire-leases': 'expire leases',
  'expire-keys': 'expire keys',
  'rewind-expiry-clock': 'set the expiry clock back',
  outcome: 'outcome query',
  'store-response': 'response under an idempotency key',
  'keyed-outcome': 'outcome query',
};

/** The labels of the commands that only keep sessions and leases alive, or remove those that have ended. */
export const KEEP_ALIVE_LABELS: ReadonlySet<string> = new Set(
  ['open-session', 'keep-alive', 'close-session', 'lease-keep-alive', 'expire-leases'].map((kind) =>
    describeCommand(kind),
  ),
);

/** What a command does, in a few words. */
export function describeCommand(kind: string, key?: string | null): string {
  return typeof key === 'string' ? `${kind} ${key}` : (KINDS[kind] ?? kind.replaceAll('-', ' '));
}

/** Descriptions of the messages between replicas, which WIRE.md specifies. Other messages are shown by name. */
const MESSAGES: Readonly<Record<string, string>> = {
  probe: 'probes whether it could win an election (pre-vote)',
  'probe-answer': 'responds to the probe',
  prepare: 'requests a promise (prepare)',
  promise: 'promises, and reports its accepted values',
  nack: 'rejects: it has promised a higher ballot',
  accept: 'proposes a value (accept)',
  accepted: 'acknowledges that the value is on its disk',
  heartbeat: 'sends a heartbeat with the last chosen slot',
  'heartbeat-answer': 'acknowledges the heartbeat',
  fetch: 'requests missing chosen values',
  chosen: 'sends chosen values',
  'take-over': 'transfers leadership',
  forward: 'forwards a client request',
  report: 'reports its status',
};

/** What happened, in a sentence. */
export function describeStep(step: Step): string {
  const { type, replica, slot, ballot, to, from } = step;
  const subject = `Replica ${replica}`;
  switch (type) {
    case 'received':
      if (from === 'client') return `A client asks replica ${replica} to ${describeRequest(step)}.`;
      return from === 'self'
        ? `${subject} issues an internal request to ${describeRequest(step)}.`
        : `${subject} receives the request forwarded by replica ${from}.`;
    case 'forwarded':
      return `${subject} is not the leader, so it forwards the request to replica ${to}.`;
    case 'read':
      return step.phase === 'asked'
        ? `${subject} starts a read round to confirm that it is still the leader. Otherwise it might return a stale value.`
        : `A majority confirms, so the state of ${subject.toLowerCase()} is up to date.`;
    case 'answered':
      return step.error ? `${subject} responds with ${step.error}.` : `${subject} responds.`;
    case 'proposed':
      return `${subject} is the leader. It proposes ${step.value === 'batch' ? 'the change' : describeValue(step.value ?? '', 0)} in slot ${slot} to all replicas.`;
    case 'accepted':
      return `${subject} accepts it in slot ${slot}, and starts writing it to disk.`;
    case 'durable':
      return `Slot ${slot} is on the disk of replica ${replica}.`;
    case 'chosen':
      return `${subject} knows that slot ${slot} is chosen: a majority has it on disk.`;
    case 'applied':
      return `${subject} applies it: reads on this replica now see it (revision ${step.revision}).`;
    case 'probing':
      return `${subject} probes whether it could win an election (pre-vote): ${step.why}.`;
    case 'preparing':
      return `${subject} campaigns with ballot ${ballot}.`;
    case 'promised':
      return `${subject} promises replica ${to} to reject ballots below ${ballot}, and reports its accepted values.`;
    case 'leading':
      return `${subject} has promises from a majority and becomes the leader.`;
    case 'following':
      return step.leader === 0 ? `${subject} has no leader.` : `${subject} follows replica ${step.leader}.`;
    case 'role-killed':
      return `The ${step.role} of replica ${replica} is killed.`;
    case 'role-restored':
      return `The ${step.role} of replica ${replica} is restored.`;
    case 'started':
      return `${subject} starts.`;
    case 'stopped':
      return `${subject} stops.`;
    case 'message':
      return describeMessage(step);
    case 'fault':
      return `The simulator injects a fault: ${step.text}`;
    case 'verdict':
      return step.rule
        ? `Rule ${step.rule} is violated: ${step.text}`
        : (step.text ?? 'No rule was violated.');
    default:
      return type;
  }
}

function describeMessage({ from, to, message = '', slot, ballot, arrives }: Step): string {
  const what = MESSAGES[message] ?? message;
  const about = [slot === undefined ? '' : `slot ${slot}`, ballot === undefined ? '' : `ballot ${ballot}`]
    .filter((each) => each !== '')
    .join(', ');
  const lost = arrives === null ? ' The message is lost.' : '';
  return `Replica ${from} to replica ${to}: ${what}${about === '' ? '' : ` (${about})`}.${lost}`;
}

function describeRequest({ kind = 'do something', key }: Step): string {
  const verb = kind.replaceAll('-', ' ');
  return typeof key === 'string' ? `${verb} “${key}”` : verb;
}
