/**
 * The simulator's reference model of kvd's state machine. It replays the chosen log as simply as possible, on maps from
 * which nothing is ever removed just to save space. Apart from the permission check, it shares only the codec with the
 * production code. Every result, every revision and every response to a historical read is compared with it.
 *
 * Some commands wrap another one: `keyed` adds an idempotency key, `noted` an author and a reason, `asked` the
 * requesting auth token, and `guarded` preconditions for the etcd API. `tend-queues` runs the timers of job queues.
 * `compact-programs` compacts the system keyspace: the keys under `kvd/`, which hold queues, journals and locks.
 *
 * Sessions and leases expire by `clusterMs`, a clock in the log that only the leader advances. A note is the audit
 * record of a revision: who made it, when and why. An event is the change of one key.
 *
 * An owner id is a token's name plus a number that distinguishes it from earlier tokens of that name. A `Principal` is
 * a token with its permissions and quota. In commands and notes, the string field `principal` is the author's name.
 */
import type { Configuration, ConfigurationAt } from '@kvd/paxos';
import {
  type Principal,
  type Command,
  type CommandResult,
  decodeCommand,
  type ErrorCode,
  clusterVersionOfCommand,
  nameOfOwner,
  NO_ORIGIN,
  INTERNAL_TOKEN,
  type RevisionNote,
  type ScheduleTime,
  splitToken,
  type TxnOperation,
  type TokenStorageUsage,
  supports,
  erasureRecordBytes,
} from '@kvd/store-protocol';
import { hasCompensationDue } from './deletion-model.js';
import type { Batch } from '@kvd/log-core';
import { AuthModel } from './auth-model.js';
import {
  type CommandOf,
  DONE,
  error,
  type ModelCommandContext,
  type Mutation,
  noteOf,
  systemNoteOf,
} from './command-context.js';
import {
  callAt,
  copiesOfResult,
  coverageOf,
  familyOf,
  isPartOfObject,
  valueKeysOf,
  withoutErrorAt,
} from './erasure-model.js';
import { queuePrefixOf, viewOf, waitFieldsOf } from './job-records.js';
import { QueueModel } from './queue-model.js';
import { type Charge, isQuotaExempt, QuotaModel } from './quota-model.js';
import { scheduleOperations } from './schedule-model.js';
import { SessionModel } from './session-model.js';
import type { ModelTxnContext } from './txn-branch.js';
import { putEntry, text, utf8 } from './entries.js';
import { type ModelTxnResult, evaluateTxn, rangeOf } from './txn-model.js';
import { type ModelEvent, type ModelRange, MvccModel, nonNegativeInteger } from './versions.js';

/** The number of key ranges that one slot's commands may read. */
const RANGES_MAX = 1024;
/** The same limit in clusters without capability `many-ranges`. */
const OLD_RANGES_MAX = 16;
/**
 * A command's position is slot * POSITIONS_PER_SLOT + its index in the batch. Sessions and leases use it as their id.
 */
const POSITIONS_PER_SLOT = 2 ** 16;

type AuthCommand = Parameters<AuthModel['run']>[0];
type UnwrappedCommand = Exclude<Command, { type: 'keyed' | 'noted' | 'asked' }>;

export interface ModelLease {
  readonly ttlMs: number;
  readonly expiresMs: number;
  /** The owner id of the token that the lease was granted to. */
  readonly owner: string;
}

export class ReferenceModel {
  /** The keyspace, with every version of every key. */
  readonly versions = new MvccModel();
  readonly leases = new Map<number, ModelLease>();
  /** The last sequence number of each journal and queue, by key prefix. */
  private readonly lastSequenceNumbers = new Map<string, number>();
  clusterMs = 0;
  /** The cluster version of the slot being applied. */
  private clusterVersion = 0;
  compactRevision = 0;
  /** The last erasure that is recorded as purged by all members. */
  completedErasures = 0;
  private systemCompactRevision = 0;
  /** As in etcd: the number of changes to tokens and roles, plus one. */
  private authRevision = 1;
  private readonly sessions = new SessionModel(() => this.auth.enabled);
  private readonly quotas = new QuotaModel(this.versions);
  private readonly configurations: ConfigurationAt[] = [];
  private readonly auth: AuthModel = new AuthModel({
    sessionOwner: (session) => this.sessions.ownerOf(session),
    leaseOwner: (lease) => this.leases.get(lease)?.owner,
    keysOfLease: (lease) => this.keysOf(lease).map((key) => Buffer.from(key, 'latin1')),
  });

  /** `onExpired` is called when a lease expires. */
  constructor(private readonly onExpired: (lease: number, ttlMs: number) => void = () => undefined) {}

  get revision(): number {
    return this.versions.revision;
  }

  /** The compact revision for this range: older revisions of its keys cannot be read. */
  compactRevisionOf({ from, to }: ModelRange): number {
    // The system keys are the range from `kvd/` to `kvd0`. An empty `to` means no upper bound.
    const includesSystemKeys = from < 'kvd0' && (to === '' || to > 'kvd/');
    return includesSystemKeys
      ? Math.max(this.compactRevision, this.systemCompactRevision)
      : this.compactRevision;
  }

  /** The quota usage of the token with this name, or null if there is no such token. */
  usageOf(name: string): TokenStorageUsage | null {
    const token = this.auth.principalNamed(name);
    return token && this.quotas.usageOf(token);
  }

  /**
   * Records a membership configuration, which takes effect alpha slots later. It is ignored unless it replaces the
   * latest one (safety rule S11 of PROTOCOL.md: the voters of a slot are known before anything is proposed in it).
   */
  configure(slot: number, configuration: Configuration): void {
    if (configuration.replaces === (this.configurations.at(-1)?.slot ?? 0))
      this.configurations.push({ slot, configuration });
  }

  /** The cluster version (`level`) of the configuration in force at this slot. */
  private clusterVersionAt(slot: number): number {
    const [first] = this.configurations;
    const inForce = this.configurations.filter((each) => each.slot <= slot - each.configuration.alpha);
    return (inForce.at(-1) ?? first)?.configuration.level ?? 0;
  }

  /** Applies the commands of the next slot and returns their results. For errors, only the code is meaningful. */
  apply(slot: number, { clusterMs, wallMs, commands }: Batch): CommandResult[] {
    this.advanceClock(clusterMs);
    this.versions.advanceExpiryClock(wallMs);
    const clusterVersion = this.clusterVersionAt(slot);
    this.clusterVersion = clusterVersion;
    if (supports(clusterVersion, 'token-identity') && wallMs > 0) this.auth.expireByClusterTime(wallMs);
    const rangesMax = supports(clusterVersion, 'many-ranges') ? RANGES_MAX : OLD_RANGES_MAX;
    let slotRanges = 0;
    return commands.map((bytes, index) => {
      if (clusterVersionOfCommand(bytes) > clusterVersion) return error('KVD_LEVEL_TOO_LOW');
      const { token, command: inner } = splitToken(bytes);
      const command = decodeCommand(inner);
      const commandRanges = countRanges(command, clusterVersion);
      slotRanges += commandRanges;
      const requester = this.auth.principalOfToken(token, wallMs);
      const refusal = this.auth.refusalOf(command, requester, clusterVersion);
      if (refusal !== null) return error(refusal);
      const name = requester?.name ?? '';
      return this.run(command, {
        position: slot * POSITIONS_PER_SLOT + index,
        wallMs,
        idempotencyKey: new Uint8Array(0),
        tokenName: name,
        owner: requester?.owner ?? '',
        writer: supports(clusterVersion, 'quotas') && token !== INTERNAL_TOKEN ? requester : null,
        clusterVersion,
        isAdmin: requester?.admin ?? false,
        author: name,
        reason: '',
        exceedsRangeLimit: commandRanges > 0 && slotRanges > rangesMax,
      });
    });
  }

  private advanceClock(clusterMs: number): void {
    if (clusterMs <= this.clusterMs) return;
    this.clusterMs = clusterMs;
    this.auth.clusterMs = clusterMs;
    this.sessions.advanceClock(clusterMs);
  }

  private run(command: Command, context: ModelCommandContext): CommandResult {
    if (command.type === 'keyed')
      return this.sessions.runKeyed(command, context, () =>
        this.run(decodeCommand(command.command), { ...context, idempotencyKey: command.idempotencyKey }),
      );
    // apply() has removed the outermost `asked` wrapper. A nested one is invalid.
    if (command.type === 'asked') return error('KVD_BAD_REQUEST');
    if (command.type === 'noted') {
      const { reason } = command;
      const author = context.tokenName || command.principal;
      return this.run(decodeCommand(command.command), { ...context, author, reason });
    }
    return this.runUnwrapped(command, context);
  }

  private runUnwrapped(command: UnwrappedCommand, context: ModelCommandContext): CommandResult {
    switch (command.type) {
      case 'open-session':
        return this.sessions.open(context.position, context.owner || (command.principal ?? ''));
      case 'keep-alive':
        return this.sessions.keepAlive(command.session);
      case 'close-session':
        return this.sessions.close(command.session);
      case 'lease-keep-alive': {
        const lease = this.leases.get(command.lease);
        if (lease === undefined) return error('KVD_LEASE_NOT_FOUND');
        return this.renew(command.lease, lease.ttlMs, lease.owner);
      }
      case 'expire-leases':
        for (const lease of command.leases) this.expire(lease, context);
        return DONE;
      case 'rewind-expiry-clock':
        if (this.versions.expiryClockMs === command.fromMs) this.versions.expiryClockMs = context.wallMs;
        return { type: 'done' };
      case 'expire-keys':
        this.deleteExpired(command.keys, context);
        return DONE;
      case 'tend-queues':
        return this.runQueueTimers(command, context);
      case 'compact':
        if (command.revision > this.revision) return error('KVD_FUTURE_REVISION');
        this.compactRevision = Math.max(this.compactRevision, command.revision);
        return DONE;
      case 'compact-programs':
        if (command.revision > this.revision) return error('KVD_FUTURE_REVISION');
        this.systemCompactRevision = Math.max(this.systemCompactRevision, command.revision);
        return DONE;
      case 'complete-erasures': {
        const through = Math.min(command.through, this.versions.erasures.length);
        this.completedErasures = Math.max(this.completedErasures, through);
        return DONE;
      }
      case 'outcome':
        return this.sessions.outcome(command.session, command.sequence);
      case 'store-response':
        return command.text === null ? error('KVD_NOT_FOUND') : { type: 'response', text: command.text };
      case 'keyed-outcome':
        return this.sessions.keyedOutcome(command, context);
      default:
        // @ts-ignore
        return this.sessions.runOnce(command, (owner) => this.mutate(command, context, owner));
    }
  }

  /** Applies a write. `sessionOwner` is its author if the command names none, and is empty without a session. */
  private mutate(command: Mutation, context: ModelCommandContext, sessionOwner: string): CommandResult {
    if (context.exceedsRangeLimit) return error('KVD_OVERLOADED');
    const { versions } = this;
    const note = noteOf(context, command.origin, sessionOwner);
    switch (command.type) {
      case 'put': {
        this.deleteExpired([command.key], context);
        const key = text(command.key);
        const after = putEntry(versions, key, text(command.value));
        const events = [{ key, before: versions.get(key), after }];
        if (this.exceedsQuota(events, context)) return error('KVD_FORBIDDEN');
        return { type: 'put', revision: this.commit(events, note, context.writer) };
      }
      case 'delete': {
        const key = text(command.key);
        return this.delete(versions.get(key) === null ? [] : [key], note);
      }
      case 'delete-range':
        return this.delete(versions.keysDeletedBy(rangeOf(command), context.clusterVersion), note);
      case 'forget-erasures':
        throw new Error('simulated clients never remove erasure records');
      case 'erase':
        return this.erase(command, context, note);
      case 'txn':
        return this.runTxn(command, context, note);
      case 'lease-grant':
        return this.grantLease(command, context);
      case 'guarded':
        return this.runGuarded(command, context, sessionOwner);
      case 'lease-revoke':
        if (!this.leases.has(command.lease)) return error('KVD_LEASE_NOT_FOUND');
        return this.endLease(command.lease, note);
      // The model does not track retention settings.
      case 'set-retention':
      case 'keep-journal':
        return DONE;
      case 'token-create':
      case 'token-rotate':
      case 'token-update':
      case 'token-limit':
      case 'token-revoke':
      case 'token-password':
      case 'token-role':
      case 'role-create':
      case 'role-delete':
      case 'role-grant':
      case 'auth-enable':
      case 'auth-resume':
      case 'auth-disable':
      case 'login-key':
        return this.runAuthCommand(command, context);
    }
  }

  private runTxn(command: CommandOf<'txn'>, context: ModelCommandContext, note: RevisionNote): CommandResult {
    const operations = [...command.success, ...command.failure];
    const writtenKeys = operations.flatMap((each) =>
      each.type === 'put' || each.type === 'add' ? [each.key] : [],
    );
    this.deleteExpired(writtenKeys, context);
    const txnResult = evaluateTxn(this.versions, command, this.txnContext(context));
    if (typeof txnResult === 'string') return error(txnResult);
    const { succeeded, events, results, numbers: sequenceNumbers } = txnResult;
    const isExempt = isQuotaExempt(succeeded ? command.success : command.failure, this.clusterVersion);
    if (!isExempt && this.exceedsQuota(events, context)) return error('KVD_FORBIDDEN');
    for (const [prefix, last] of sequenceNumbers) this.lastSequenceNumbers.set(prefix, last);
    const revision = this.commit(events, note, context.writer, txnResult);
    const result = { type: 'txn', revision, succeeded, results } as const;
    // An older cluster stores a sum without its key.
    const hasUnknownKey =
      !supports(this.clusterVersion, 'erasure') && results.some(({ type }) => type === 'added');
    this.sessions.valueKeys.set(result, hasUnknownKey ? null : valueKeysOf(command, result));
    return result;
  }

  private grantLease(command: CommandOf<'lease-grant'>, context: ModelCommandContext): CommandResult {
    // The client may choose the lease's `id`, as in etcd. `leftMs` is the time until the lease first expires.
    const { id, ttlMs, leftMs = ttlMs } = command;
    let lease = id === undefined ? context.position : leaseNumberOf(id);
    if (id !== undefined && this.leases.has(lease)) return error('KVD_LEASE_EXISTS');
    while (this.leases.has(lease)) lease += 1;
    this.leases.set(lease, { ttlMs, expiresMs: this.clusterMs + leftMs, owner: context.owner });
    return { type: 'lease', lease, ttlMs };
  }

  private runGuarded(
    command: CommandOf<'guarded'>,
    context: ModelCommandContext,
    sessionOwner: string,
  ): CommandResult {
    const { origin, historyFrom, authRevision, command: inner } = command;
    // Preconditions, each disabled by 0: revision `historyFrom` is not compacted, and permissions have not changed.
    if (historyFrom !== 0 && this.compactRevision >= historyFrom) return error('KVD_COMPACTED');
    if (authRevision !== 0 && this.authRevision !== authRevision) return error('KVD_CONDITION_FALSE');
    const result =
      inner.type === 'compact'
        ? this.runUnwrapped(inner, context)
        : this.mutate({ ...inner, origin }, context, sessionOwner);
    if (result.type === 'error' || result.type === 'txn') return result;
    return {
      type: 'applied',
      revision: this.revision,
      lease: result.type === 'lease' ? result.lease : 0,
    };
  }

  /** Changes tokens, roles or the authentication settings. A revoked token loses its quota charges and sessions. */
  private runAuthCommand(command: AuthCommand, context: ModelCommandContext): CommandResult {
    const { position, wallMs: createdMs, tokenName: principalName, clusterVersion } = context;
    const revokedOwner = command.type === 'token-revoke' ? this.auth.ownerNamed(command.name) : undefined;
    const code = this.auth.run(command, { position, createdMs, principalName, clusterVersion });
    if (code !== null) return error(code);
    if (supports(clusterVersion, 'etcd-compat') && command.type !== 'login-key') this.authRevision += 1;
    if (revokedOwner !== undefined) this.quotas.forgetOwner(revokedOwner);
    if (supports(clusterVersion, 'token-identity') && revokedOwner !== undefined)
      this.sessions.closeAllOf(revokedOwner);
    return DONE;
  }

  private txnContext({ position, wallMs, clusterVersion }: ModelCommandContext): ModelTxnContext {
    return {
      isLease: (lease) => this.leases.has(lease),
      lastNumber: (prefix) => this.lastSequenceNumbers.get(prefix) ?? 0,
      position,
      wallMs,
      clusterVersion,
    };
  }

  private exceedsQuota(events: readonly ModelEvent[], { writer }: ModelCommandContext): boolean {
    return writer !== null && this.auth.enabled && this.quotas.exceeds(writer, events, this.clusterVersion);
  }

  /**
   * Stores the events as a new revision, together with the changes that job queues make in response. Returns the
   * resulting revision. `jobs` lists the jobs that the command added and completed.
   */
  private commit(
    events: readonly ModelEvent[],
    note: RevisionNote,
    writer: Principal | null = null,
    jobs?: Pick<ModelTxnResult, 'added' | 'completed' | 'overruled'>,
  ): number {
    if (events.length === 0) return this.revision;
    this.quotas.charge(events, writer);
    for (const { key, after } of events) if (after !== null) this.reserveNumberIn(key);
    this.versions.commit(
      supports(this.clusterVersion, 'jobs')
        ? this.queueModelFor(events, note).settle([], jobs?.added, jobs?.completed, jobs?.overruled)
        : events,
      note,
    );
    this.quotas.forgetDeleted();
    return this.revision;
  }

  /** A number at which a command has placed a waiting job is never allocated later, even if a client chose it. */
  private reserveNumberIn(key: string): void {
    const [, queue, priority, number] =
      /^(kvd\/queue\/[^/]+\/)(?:ready\/|later\/\d{16}-)([+:]\d{6}-)?(0\d{15})$/.exec(key) ?? [];
    if (queue === undefined || !supports(this.clusterVersion, priority === undefined ? 'journals' : 'jobs'))
      return;
    this.lastSequenceNumbers.set(queue, Math.max(this.lastSequenceNumbers.get(queue) ?? 0, Number(number)));
  }

  private queueModelFor(events: readonly ModelEvent[], { wallMs }: RevisionNote): QueueModel {
    const time = { clusterMs: this.clusterMs, wallMs, clusterVersion: this.clusterVersion };
    return new QueueModel(this.versions, events, time, this.lastSequenceNumbers);
  }

  /** Fires the due schedules (`times`), then processes the timers of `queues`. */
  private runQueueTimers(
    { queues, times }: CommandOf<'tend-queues'>,
    context: ModelCommandContext,
  ): CommandResult {
    const { versions } = this;
    const note = systemNoteOf(context, 'time has come for jobs');
    // `settle()` adds the job moves that follow from the events, and fires the timers of `dueQueues`.
    const commit = (txnResult: ModelTxnResult, dueQueues: readonly string[]): void => {
      for (const [prefix, last] of txnResult.numbers) this.lastSequenceNumbers.set(prefix, last);
      const events = this.queueModelFor(txnResult.events, note).settle(dueQueues, txnResult.added);
      if (events.length > 0) versions.commit(events, note);
      this.quotas.forgetDeleted();
    };
    // In newer clusters, each schedule gets its own revision. In older ones, all share one transaction.
    const isStrict = supports(this.clusterVersion, 'strict-queues');
    if (isStrict) for (const time of times) commit(this.runSchedule(time, context), []);
    const batchedOperations = isStrict
      ? []
      : times.flatMap((time) => scheduleOperations(versions, time, context));
    const txnResult = this.transact(batchedOperations, context);
    if (typeof txnResult === 'string') return error(txnResult);
    this.quotas.charge(txnResult.events, context.writer);
    commit(txnResult, queues);
    return DONE;
  }

  /**
   * Fires a schedule, which adds a job. The job is charged to the token that wrote the schedule, or skipped if that
   * token's quota is used up.
   */
  private runSchedule(time: ScheduleTime, context: ModelCommandContext): ModelTxnResult {
    const { versions, quotas } = this;
    const [scheduleKey = '', jobDataKey = ''] = ['schedule', 'scheduled'].map(
      (kind) => `kvd/queue/${time.queue}/${kind}/${time.id}`,
    );
    const charges = [quotas.chargeOf(scheduleKey), quotas.chargeOf(jobDataKey)].filter(
      (each) => each !== undefined,
    );
    const tokenOf = ({ owner }: Charge): Principal | null => this.auth.principalNamed(nameOfOwner(owner));
    const hasQuota = (token: Principal | null): boolean =>
      token !== null && token.quota.maxKeys + token.quota.maxBytes > 0;
    // The schedule and its job data may have different writers. Prefer the one that has a quota.
    const charge = charges.find((each) => hasQuota(tokenOf(each))) ?? charges[0];
    const chargeOf = (key: string): Charge | undefined =>
      key === scheduleKey ? quotas.chargeOf(key) : charge;
    const operations = scheduleOperations(versions, time, context);
    const txnResult = this.transact(operations, context) as ModelTxnResult;
    // A single operation only updates the schedule, and adds no job to pay for.
    const payer = charge !== undefined && operations.length > 1 && this.auth.enabled ? tokenOf(charge) : null;
    if (payer !== null && quotas.exceeds(payer, txnResult.events, this.clusterVersion, chargeOf))
      return this.transact(
        scheduleOperations(versions, time, context, 'quota-exceeded'),
        context,
      ) as ModelTxnResult;
    for (const { key } of txnResult.events) quotas.setCharge(key, chargeOf(key));
    return txnResult;
  }

  private transact(
    success: readonly TxnOperation[],
    context: ModelCommandContext,
  ): ModelTxnResult | ErrorCode {
    const txn = { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] } as const;
    return evaluateTxn(this.versions, txn, this.txnContext(context));
  }

  private delete(keys: readonly string[], note: RevisionNote): CommandResult {
    const events = keys.map((key) => ({ key, before: this.versions.stored(key), after: null }));
    return { type: 'deleted', revision: this.commit(events, note), deleted: keys.length };
  }

  /** Deletes the target's keys in a revision of its own, even if there are none, and records each erasure. */
  private erase(
    { origin, target, force }: CommandOf<'erase'>,
    context: ModelCommandContext,
    note: RevisionNote,
  ): CommandResult {
    const { versions } = this;
    const isScoped = supports(context.clusterVersion, 'scoped-erasure');
    if (isScoped && isPartOfObject(target)) return error('KVD_BAD_REQUEST');
    const view = viewOf(versions, new Map());
    const withoutError = (key: string): string | null =>
      supports(context.clusterVersion, 'erased-errors') ? withoutErrorAt(view, key) : null;
    const hasFamily = isScoped && target.type === 'job';
    const family = hasFamily ? familyOf(view, target) : [target];
    const keys = family.flatMap((each) => versions.storedKeys().filter(coverageOf(each, isScoped)));
    const copies = (hasFamily ? copiesOfResult(view, target) : [])
      .filter((key) => !keys.includes(key))
      .map((key) => ({ type: 'key', key: Buffer.from(key, 'latin1') }) as const);
    const targets = [...family, ...copies];
    for (const relative of context.isAdmin ? [] : targets.slice(1)) {
      const refusal = this.auth.refusalOf(
        { type: 'erase', origin, target: relative },
        context.writer,
        context.clusterVersion,
      );
      if (refusal !== null) return error(refusal);
    }
    const isDue = (each: (typeof family)[number]): boolean =>
      each.type === 'job' &&
      hasCompensationDue(view, queuePrefixOf(utf8(each.queue)), utf8(each.id), context.clusterVersion);
    if (!force && family.some(isDue)) return error('KVD_BAD_REQUEST');
    const result = { type: 'erased', id: versions.erasures.length + 1, revision: this.revision + 1 } as const;
    const { writer } = context;
    if (writer !== null && supports(this.clusterVersion, 'erasure-guards')) {
      const sizes = targets.map((each) => erasureRecordBytes({ ...note, target: each }));
      const isRewritten =
        isScoped &&
        target.type === 'key' &&
        (callAt(view, text(target.key)).outcome ?? withoutError(text(target.key))) !== null;
      if (this.auth.enabled && this.quotas.erasureExceeds(writer, isRewritten ? [] : keys, sizes))
        return error('KVD_FORBIDDEN');
      for (const bytes of sizes) this.quotas.erasureRecords.push({ owner: writer.owner, bytes });
    }
    const slot = Math.floor(context.position / POSITIONS_PER_SLOT);
    let erased = 0;
    for (const each of targets) {
      const key = each.type === 'key' ? text(each.key) : '';
      if (isScoped && (callAt(view, key).outcome ?? withoutError(key)) !== null) {
        const fields = waitFieldsOf(view, key);
        const sequence = Math.min(nonNegativeInteger(fields['sequence']), 2 ** 52) || undefined;
        const endMs = sequence === undefined ? note.wallMs : nonNegativeInteger(fields['endMs']);
        const after = putEntry(
          versions,
          key,
          withoutError(key) ?? JSON.stringify({ endMs, outcome: 'canceled', sequence }),
          0,
        );
        versions.commit(
          this.queueModelFor([{ key, before: versions.stored(key), after }], note).settle([]),
          note,
        );
      } else if (each === target && keys.length > 0) {
        this.delete(keys, note);
        erased = keys.length;
      } else versions.commit([], note);
      const covers = coverageOf(each, isScoped);
      versions.erasures.push({ id: versions.erasures.length + 1, slot, revision: this.revision, covers });
      this.sessions.redactResults(covers);
    }
    return { ...result, erased };
  }

  /** Deletes those of the keys that have expired, in a revision of their own (rules X1 and X3 of EXPIRY.md). */
  private deleteExpired(keys: readonly Uint8Array[], context: ModelCommandContext): void {
    const { versions } = this;
    const expired = [...new Set(keys.map(text))].filter((key) => versions.stored(key) !== versions.get(key));
    this.delete(expired, systemNoteOf(context, 'expired'));
  }

  private renew(lease: number, ttlMs: number, owner: string): CommandResult {
    this.leases.set(lease, { ttlMs, expiresMs: this.clusterMs + ttlMs, owner });
    return { type: 'lease', lease, ttlMs };
  }

  /** Expires a lease if it is due. The leader that proposed the expiry may have been wrong. */
  private expire(lease: number, context: ModelCommandContext): void {
    const current = this.leases.get(lease);
    if (current === undefined || current.expiresMs > this.clusterMs) return;
    this.endLease(lease, systemNoteOf(context, `lease ${lease} expired`));
    this.onExpired(lease, current.ttlMs);
  }

  private endLease(lease: number, note: RevisionNote): CommandResult {
    const keys = this.keysOf(lease);
    this.leases.delete(lease);
    return this.delete(keys, note);
  }

  private keysOf(lease: number): readonly string[] {
    const keys = this.versions.keysIn({ from: '', to: '' });
    return keys.filter((key) => this.versions.get(key)?.lease === lease);
  }
}

/** The number of key ranges that the command compares or deletes. */
function countRanges(command: Command, clusterVersion: number): number {
  if (command.type === 'keyed' || command.type === 'noted')
    return countRanges(decodeCommand(command.command), clusterVersion);
  if (command.type === 'guarded') return countRanges(command.command, clusterVersion);
  // A deletion that spares `kvd/` has a range on either side of it.
  const sidesOf = ({ from, to }: ModelRange): number =>
    supports(clusterVersion, 'scoped-deletion') && from < 'kvd/' && (to === '' || to > 'kvd0') ? 2 : 1;
  if (command.type === 'delete-range') return sidesOf(rangeOf(command));
  // Of a job, only the steps are a range.
  if (command.type === 'erase') return ['prefix', 'job'].includes(command.target.type) ? 1 : 0;
  if (command.type !== 'txn') return 0;
  const { ranges = [], success, failure } = command;
  return [...success, ...failure].reduce(
    (count, operation) => count + (operation.type === 'delete-range' ? sidesOf(rangeOf(operation)) : 0),
    ranges.length,
  );
}

/**
 * Converts a 64-bit etcd lease id to kvd's lease number. An id of more than 53 bits is folded into the safe integers.
 */
function leaseNumberOf(id: bigint): number {
  return Number(id < 2n ** 53n ? id : 2n ** 52n + (id % 2n ** 52n));
}
