/**
 * Health checks for replicas that are stuck because a bug makes applying one slot (a log position, which holds a batch
 * of commands) throw every time. `kvctl status` and the web console show the resulting alarms.
 *
 * A stuck replica's status JSON has `applyFailure`, with the `slot`, the failing command's `index` in the batch and its
 * `type`, and the exception's class in `error`. Only admins also get `details`: the `message` and the `command`.
 */
import {
  alarm,
  type StatusFields,
  fieldsIn,
  type Finding,
  formatReplicaIds,
  listIn,
  numberIn,
  type ReplicaHealth,
  stringIn,
} from './health.js';

export function isStuck({ status }: ReplicaHealth): boolean {
  return 'applyFailure' in status;
}

/** Returns one alarm for each slot that replicas are stuck on. */
export function checkApplyFailures(replicas: readonly ReplicaHealth[]): Finding[] {
  const stuck = replicas.filter(isStuck);
  const slotOf = ({ status }: ReplicaHealth): number => numberIn(fieldsIn(status, 'applyFailure'), 'slot');
  return [...new Set(stuck.map(slotOf))].map((slot) => {
    const affected = stuck.filter((replica) => slotOf(replica) === slot);
    const ids = affected.map(({ id }) => id);
    // An alarm for replica 0 concerns the whole cluster.
    const replica = ids.length === 1 ? (ids[0] ?? 0) : 0;
    const failure = fieldsIn(affected[0]?.status ?? {}, 'applyFailure');
    const problem = `A bug in kvd, not a disk failure, stops ${formatReplicaIds(ids)} at slot ${slot}: ${failureText(failure)}.`;
    // A witness votes but stores no keys, so it cannot supply a snapshot.
    const replicasPastSlot = replicas.filter(
      ({ status }) => stringIn(status, 'role') !== 'witness' && numberIn(status, 'appliedThrough') >= slot,
    );
    if (replicasPastSlot.length > 0)
      return alarm(
        replica,
        `${problem} The slot was applied by ${formatReplicaIds(replicasPastSlot.map(({ id }) => id))}, so a snapshot from there will repair this. Compare the versions of kvd and Node.js, and report the bug.`,
      );
    return alarm(
      replica,
      `${problem} Nothing is lost, but a restart will not help. Stop all replicas and follow "A command cannot be applied" in docs/guide/BACKUP.md.`,
      'kvctl recover plan DIRECTORY...',
    );
  });
}

function failureText(failure: StatusFields): string {
  const details = fieldsIn(failure, 'details');
  const command = loggedCommandText({ type: failure.type, ...fieldsIn(details, 'command') });
  const subjectText =
    typeof failure.index === 'number'
      ? `command ${numberIn(failure, 'slot')}:${failure.index} (${command})`
      : 'processing of the batch as a whole';
  const hint = 'details' in failure ? '' : ' (use an admin token to see details)';
  return `${subjectText} fails with ${applyErrorText(failure)}${hint}`;
}

/** Returns the exception's class and, if the failure includes details, its message. */
export function applyErrorText(failure: StatusFields): string {
  const message = stringIn(fieldsIn(failure, 'details'), 'message');
  return stripControlCharacters(stringIn(failure, 'error') + (message === '' ? '' : `: ${message}`));
}

/**
 * Describes a command from the log, as in `put "a/b", token "shop", operation 131072.4`. The operation is the client's
 * session and sequence number, and the principal is the author that the client named.
 */
export function loggedCommandText(command: StatusFields): string {
  const keys = [command, ...listIn(command, 'keys')].flatMap((fields) => keyText(fields, 'key'));
  const range = [...keyText(command, 'from'), ...keyText(command, 'to')].join(' to ');
  const subject = [stringIn(command, 'type'), ...keys, range, command.more === true ? '…' : ''];
  const parts = [
    subject.filter((word) => word !== '').join(' '),
    namesText('queues', command.queues),
    namesText('leases', command.leases),
    namesText('lease', command.lease),
    namesText('token', command.token),
    namesText('principal', command.principal),
    'operation' in command ? `operation ${stringIn(command, 'operation')}` : '',
    ...keyText(command, 'idempotencyKey').map((key) => `Idempotency-Key ${key}`),
  ];
  return stripControlCharacters(parts.filter((part) => part !== '').join(', '));
}

/** Formats the key in the field `name`, or in `nameBase64` for a binary key. Returns [] if neither exists. */
function keyText(fields: StatusFields, name: string): string[] {
  if (name in fields) return [JSON.stringify(stringIn(fields, name))];
  return `${name}Base64` in fields ? [`base64:${stringIn(fields, `${name}Base64`)}`] : [];
}

/** Formats one name or a list of names, as in `queues "mail" "sms"`. Empty if there is none. */
function namesText(label: string, value: unknown): string {
  const names = [value ?? []].flat().map((name) => JSON.stringify(name));
  return names.length === 0 ? '' : `${label} ${names.join(' ')}`;
}

/** Clients choose keys and names, and must not be able to send escape sequences to an operator's terminal. */
function stripControlCharacters(text: string): string {
  return text.replace(/\p{Cc}/gu, ' ');
}
