/**
 * Describes the commands in a slot, so that an operator can assess what is kept and what may be lost in a disaster
 * recovery. The descriptions appear in the recovery plan (plan.ts). A slot's value is usually a batch of commands.
 */
import type { Value } from '@kvd/paxos';
import {
  type Command,
  rangesOfErasure,
  requiredPermissionsOfOperation,
  type TxnCommand,
} from '@kvd/store-protocol';
import { type DecodedCommand, decodeSlot, type PlainCommand } from '@kvd/state';

export interface DescribedCommand {
  readonly type: Command['type'] | 'unreadable';
  /** The client session that sent the command, and below, the command's number in it. 0 if there is none. */
  readonly session: number;
  readonly sequence: number;
  /** Empty if there is none. */
  readonly idempotencyKey: Uint8Array;
  /** The name of the command's author. */
  readonly principal: string;
  /**
   * The keys that the command may change, and in a transaction also those that it compares. A range is given
   * by its bounds.
   */
  readonly keys: readonly Uint8Array[];
}

export interface DescribedValue {
  readonly type: Value['type'];
  /** By the leader's clock; null if the value has no timestamp. */
  readonly wallMs: number | null;
  readonly commands: readonly DescribedCommand[];
}

const NO_IDEMPOTENCY_KEY = new Uint8Array(0);

export function describeValue(value: Value): DescribedValue {
  if (value.type !== 'batch') return { type: value.type, wallMs: null, commands: [] };
  try {
    const { wallMs, commands } = decodeSlot(value.bytes);
    return {
      type: 'batch',
      wallMs,
      commands: commands.map((command) => describe(command, NO_IDEMPOTENCY_KEY)),
    };
  } catch {
    // A bug in decoding may be the very reason that the replicas cannot apply this slot. The recovery plan then lists
    // the command among those to skip.
    return { type: 'batch', wallMs: null, commands: [] };
  }
}

function describe(decoded: DecodedCommand, idempotencyKey: Uint8Array): DescribedCommand {
  switch (decoded.type) {
    // An envelope that attaches an idempotency key to the `inner` command.
    case 'keyed':
      return describe(decoded.inner, decoded.idempotencyKey);
    case 'error':
      return {
        type: 'unreadable',
        session: 0,
        sequence: 0,
        idempotencyKey,
        principal: '',
        keys: [],
      };
    case 'plain': {
      const { command, principal } = decoded;
      return {
        type: command.type,
        ...originOf(command),
        idempotencyKey,
        principal,
        keys: keysOf(command),
      };
    }
  }
}

function originOf(command: PlainCommand): { readonly session: number; readonly sequence: number } {
  if ('origin' in command) return { session: command.origin.session, sequence: command.origin.sequence };
  if ('session' in command) return { session: command.session, sequence: 0 };
  return { session: 0, sequence: 0 };
}

function keysOf(command: PlainCommand): readonly Uint8Array[] {
  switch (command.type) {
    case 'put':
    case 'delete':
      return [command.key];
    case 'delete-range':
      return [command.from, command.to];
    case 'erase':
      // The first key of each range is the erased key or prefix.
      return rangesOfErasure(command.target).map(({ from }) => from);
    case 'txn':
      return txnKeys(command);
    default:
      return [];
  }
}

function txnKeys({ compares, ranges = [], success, failure }: TxnCommand): readonly Uint8Array[] {
  const keys: Uint8Array[] = compares.map(({ key }) => key);
  for (const { from, to } of ranges) keys.push(from, to);
  for (const operation of [...success, ...failure]) {
    // The permissions that an operation needs name exactly the keys that it touches.
    for (const permission of requiredPermissionsOfOperation(operation)) {
      if (permission.type === 'key') keys.push(permission.key);
      if (permission.type === 'range') keys.push(permission.from, permission.to);
      if (permission.type === 'new-key') keys.push(permission.prefix);
    }
  }
  const distinct = new Map(keys.map((key) => [Buffer.from(key).toString('latin1'), key]));
  return [...distinct.values()];
}
