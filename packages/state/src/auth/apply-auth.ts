/** Applies the commands that manage tokens, roles and authentication. */
import { type CommandResult, IDENTITY_LEVEL, type RightsCommand } from '@kvd/protocol';
import type { CommandContext, CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';

export function applyAuthCommand(
  model: StateModel,
  command: RightsCommand,
  { position, wallMs, taker, asker }: CommandContext,
): CommandResult {
  return model.rights.run(command, { position, wallMs, level: taker.level, by: asker });
}

/** Revokes a token and closes its sessions. */
export function revokeToken(
  model: StateModel,
  command: CommandOf<'token-revoke'>,
  call: CommandContext,
): CommandResult {
  const owner = model.rights.ownerNamed(command.name);
  const result = applyAuthCommand(model, command, call);
  if (result.type !== 'error' && call.taker.level >= IDENTITY_LEVEL) model.sessions.endOf(owner);
  return result;
}
