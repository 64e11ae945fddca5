/** Applies the commands that manage tokens, roles and authentication. */
import { type CommandResult, TOKEN_IDENTITY_VERSION, type AuthCommand } from '@kvd/protocol';
import type { CommandContext, CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';

export function applyAuthCommand(
  model: StateModel,
  command: AuthCommand,
  { position, wallMs, quotaOwner, tokenName }: CommandContext,
): CommandResult {
  return model.auth.run(command, {
    position,
    wallMs,
    clusterVersion: quotaOwner.clusterVersion,
    requesterName: tokenName,
  });
}

/** Revokes a token and closes its sessions. */
export function revokeToken(
  model: StateModel,
  command: CommandOf<'token-revoke'>,
  context: CommandContext,
): CommandResult {
  const owner = model.auth.ownerOfName(command.name);
  const result = applyAuthCommand(model, command, context);
  if (result.type !== 'error' && context.quotaOwner.clusterVersion >= TOKEN_IDENTITY_VERSION)
    model.sessions.closeAllOf(owner);
  return result;
}
