/** Applies the commands that manage tokens, roles and authentication. */
import { type CommandResult, type AuthCommand, supports } from '@kvd/store-protocol';
import type { CommandContext, CommandOf } from '../apply/command-context.js';
import type { StateModel } from '../apply/state-model.js';

/** Passes the command to the auth table (auth-table.ts), with the facts about its log slot and its sender. */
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

/** Creates a token. At the limit on tokens, it takes the place of the one that expired first. */
export function createToken(
  model: StateModel,
  command: CommandOf<'token-create'>,
  context: CommandContext,
): CommandResult {
  const name = model.auth.tokenToEvict(context.quotaOwner.clusterVersion);
  const result = applyAuthCommand(model, command, context);
  if (result.type !== 'error' && name !== null)
    revokeToken(model, { type: 'token-revoke', origin: command.origin, name }, context);
  return result;
}

/** Revokes a token and closes its sessions. */
export function revokeToken(
  model: StateModel,
  command: CommandOf<'token-revoke'>,
  context: CommandContext,
): CommandResult {
  // Sessions belong to the token's owner name, which can be looked up only while the token still exists.
  const owner = model.auth.ownerOfName(command.name);
  const result = applyAuthCommand(model, command, context);
  if (result.type !== 'error' && supports(context.quotaOwner.clusterVersion, 'token-identity'))
    model.sessions.closeAllOf(owner);
  return result;
}
