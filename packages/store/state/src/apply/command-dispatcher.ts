/**
 * Routes each command of the replicated log to the feature that implements it. slot-applier.ts calls `run()`. Add a new
 * command here.
 *
 * A client's mutation passes through `ExactlyOnce` if it has an idempotency key (a `keyed` command), or a session and
 * sequence number (its `origin`). `ExactlyOnce` returns the stored result for a retry, and otherwise calls back into
 * `run()` or `mutate()`.
 */
import type { CommandResult } from '@kvd/store-protocol';
import { applyAuthCommand, createToken, revokeToken } from '../auth/apply-auth.js';
import { ErasureCommands } from '../erasure/apply-erasure.js';
import { expireKeys } from '../expiry/apply-expiry.js';
import { compact, setRetention } from '../history/apply-history.js';
import { setJournalRetention } from '../journal/apply-journal.js';
import { KvCommands } from '../kv/apply-kv.js';
import type { KvStateOptions } from '../kv-state-options.js';
import { LeaseCommands } from '../lease/apply-lease.js';
import { QueueTimerCommands } from '../queue/apply-queue-timers.js';
import { ExactlyOnce, type Mutation } from '../session/exactly-once.js';
import type { Session } from '../session/session-table.js';
import { type DecodedCommand, DONE, errorResult, rangeGroupsOf, type PlainCommand } from './batches.js';
import { clientNote, type CommandContext, type CommandOf, COMMANDS_PER_SLOT } from './command-context.js';
import { RevisionCommitter } from './revision-committer.js';
import type { StateModel } from './state-model.js';

export class CommandDispatcher {
  readonly exactlyOnce: ExactlyOnce;
  readonly committer: RevisionCommitter;
  readonly kv: KvCommands;
  readonly erasures: ErasureCommands;
  readonly leases: LeaseCommands;
  readonly queueTimers: QueueTimerCommands;

  constructor(
    readonly model: StateModel,
    options: KvStateOptions,
  ) {
    this.exactlyOnce = new ExactlyOnce(model, {
      nowMs: () => model.clusterMs,
      run: (decoded, context) => this.run(decoded, context),
      mutate: (command, context, session) => this.mutate(command, context, session),
      // Only for `kvctl recover`, which can skip commands. `position` encodes a slot and an index in its batch.
      isSkipped: (position) =>
        options.isSkipped?.(Math.floor(position / COMMANDS_PER_SLOT), position % COMMANDS_PER_SLOT) ?? false,
    });
    this.committer = new RevisionCommitter(model);
    this.kv = new KvCommands(model, this.committer, this.exactlyOnce);
    this.erasures = new ErasureCommands(model, this.committer, this.kv, this.exactlyOnce);
    this.leases = new LeaseCommands(model, this.committer);
    this.queueTimers = new QueueTimerCommands(model, this.committer, this.kv);
  }

  /** Runs a command that has been authorized. */
  run(decoded: DecodedCommand, context: CommandContext): CommandResult {
    switch (decoded.type) {
      case 'error':
        return decoded.result;
      case 'keyed':
        return this.exactlyOnce.runKeyed(decoded, context);
      case 'plain': {
        const { reason } = decoded;
        // The identity proven by a token takes precedence over the one that the client claims.
        const author = context.tokenName || decoded.principal;
        return this.runPlain(
          decoded.command,
          // Avoid copying the context when there is neither an author nor a reason.
          author + reason === '' ? context : { ...context, author, reason },
        );
      }
    }
  }

  /** Runs a command whose idempotency key, author and reason have been unwrapped. */
  runPlain(command: PlainCommand, context: CommandContext): CommandResult {
    switch (command.type) {
      case 'open-session':
        return this.exactlyOnce.openSession(context, command.principal ?? '');
      case 'keep-alive':
        return this.exactlyOnce.keepAlive(command.session, context);
      case 'close-session':
        return this.exactlyOnce.closeSession(command.session, context);
      case 'lease-keep-alive':
        return this.leases.keepAlive(command.lease);
      case 'expire-leases':
        for (const lease of command.leases) this.leases.expire(lease, context);
        return DONE;
      case 'expire-keys':
        return expireKeys(this.model, command.keys, context);
      case 'rewind-expiry-clock':
        this.model.expiry.rewind(command.fromMs, context.wallMs);
        return DONE;
      // Proposed by the leader to fire queue timers and run schedules.
      case 'tend-queues':
        return this.queueTimers.run(command, context);
      // `compact-programs` compacts only the system keyspace (the keys below `kvd/`).
      case 'compact':
      case 'compact-programs':
        return compact(this.model, command);
      case 'complete-erasures':
        return this.erasures.complete(command, context);
      // A client asks whether an earlier mutation was applied, by sequence number or by idempotency key.
      case 'outcome':
        return this.exactlyOnce.outcome(command.session, command.sequence, context);
      case 'keyed-outcome':
        return this.exactlyOnce.keyedOutcome(command.idempotencyKey, context);
      case 'store-response':
        return command.text === null
          ? errorResult('KVD_NOT_FOUND', 'no response is stored')
          : { type: 'response', text: command.text };
      default:
        // Session 0 means no session, so there is no sequence number to deduplicate by.
        return command.origin.session === 0
          ? this.mutate(command, context, null)
          : this.exactlyOnce.mutateOnce(command, context);
    }
  }

  /** Runs a mutation that is not a retry: exactly-once.ts has found no stored result for it. */
  mutate(command: Mutation, context: CommandContext, session: Session | null): CommandResult {
    const { model } = this;
    // A slot may delete or compare only so many ranges; `refused` holds the excess. This is checked only after the
    // lookup of stored results, so that a retry always gets its original response.
    const rangeGroups = rangeGroupsOf(command, model.slotClusterVersion);
    if (rangeGroups.some((group) => group.some((range) => context.ranges.refused.has(range))))
      return errorResult('KVD_OVERLOADED', 'too many ranges are deleted or compared at once');
    switch (command.type) {
      case 'put':
        return this.kv.put(command, context, session);
      case 'delete':
        return this.kv.delete(command, context, session);
      case 'delete-range':
        return this.kv.deleteRange(command, context, session);
      case 'txn':
        return this.kv.txn(command, context, session);
      case 'guarded':
        return this.runGuarded(command, context, session);
      case 'lease-grant':
        return this.leases.grant(command, context);
      case 'lease-revoke':
        return this.leases.revoke(
          command.lease,
          context,
          clientNote(model, command.origin, context, session),
        );
      case 'erase':
        return this.erasures.erase(command, context, session);
      case 'forget-erasures':
        return this.erasures.forget(command);
      case 'set-retention':
        return setRetention(model, command);
      // Sets the retention policy of a journal (an append-only stream).
      case 'keep-journal':
        return setJournalRetention(model, command, context);
      case 'token-create':
        return createToken(model, command, context);
      case 'token-rotate':
      case 'token-update':
      case 'token-limit':
      case 'token-password':
      case 'token-role':
      case 'role-create':
      case 'role-delete':
      case 'role-grant':
      case 'auth-enable':
      case 'auth-resume':
      case 'auth-disable':
      case 'login-key':
        return applyAuthCommand(model, command, context);
      case 'token-revoke':
        return revokeToken(model, command, context);
    }
  }

  /**
   * Runs a command only if its preconditions hold: the history is not compacted through `historyFrom`, and users and
   * roles have not changed since `authRevision`. 0 disables either check. etcd's API needs this.
   */
  private runGuarded(
    guard: CommandOf<'guarded'>,
    context: CommandContext,
    session: Session | null,
  ): CommandResult {
    const { model } = this;
    const { origin, historyFrom, authRevision, command } = guard;
    if (historyFrom > 0 && historyFrom <= model.compactRevision)
      return errorResult(
        'KVD_COMPACTED',
        `the history is compacted through revision ${model.compactRevision}`,
      );
    // The auth revision starts at 1, and increases with each change of users or roles.
    if (authRevision > 0 && authRevision !== 1 + model.auth.changeCount)
      return errorResult('KVD_CONDITION_FALSE', 'users or roles have changed since they were read');
    const result =
      command.type === 'compact'
        ? compact(model, command)
        : this.mutate({ ...command, origin }, context, session);
    // etcd's responses always carry a revision, so add one to the results that lack it.
    if (result.type !== 'done' && result.type !== 'lease') return result;
    return { type: 'applied', revision: model.revision, lease: result.type === 'lease' ? result.lease : 0 };
  }
}
