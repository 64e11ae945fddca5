/**
 * The deterministic state machine: applies commands to the state. exactly-once.ts ensures that each takes effect only
 * once. The result depends only on the log: this class has no clock other than cluster time, and reads nothing but the
 * state. It never writes to disk.
 */
import type { ConfigurationAt, Slot, Value } from '@kvd/paxos';
import {
  type Principal,
  type AuthReport,
  type ClusterMs,
  type Command,
  type CommandResult,
  DELETED_STEPS_MAX,
  type HeldResourceCounts,
  HISTORY_LEVEL,
  overlapsSystemKeys,
  IDENTITY_LEVEL,
  JOBS_LEVEL,
  journalPrefix,
  JOURNALS_LEVEL,
  KvdError,
  type LeaseId,
  LEVEL,
  isExemptFromQuota,
  nameOfOwner,
  NO_TOKEN,
  type Origin,
  OWN_TOKEN,
  QUOTAS_LEVEL,
  type Revision,
  type RevisionNote,
  type RightsCommand,
  ROLES_LEVEL,
  STRICT_QUEUES_LEVEL,
  TIMES_LEVEL,
  type TokenId,
  TXN_KEPT_RESULT_BYTES_MAX,
  TXN_RESULT_BYTES_MAX,
  type TxnCommand,
} from '@kvd/protocol';
import { compareLeaders, type LeaderBallot } from '@kvd/replica';
import { type Hash64, keyText, type OrderedStore, type Steps } from '@kvd/storage';
import { CompactedRevision } from '../history/compacted-revision.js';
import { VersionSpans } from '../history/version-spans.js';
import { JobDispatcher, type ReplacedJobs, type DispatchTriggers } from '../queue/job-dispatcher.js';
import { containsQueueKeys, QUEUES } from '../queue/queue-keys.js';
import type { QueueTable } from '../queue/queue-table.js';
import { applyQueueTimers } from '../queue/apply-queue-timers.js';
import { addConfiguration, levelAt, trimConfigurations } from './configurations.js';
import type { KeyStringRange } from '../kv/key-range.js';
import { type Change, type KvRecord, leaseName } from '../kv/kv-record.js';
import type { KvStateOptions } from '../kv-state-options.js';
import type { LoadedState, Tables } from '../persistence/state-loader.js';
import { type Retention, type StateHead, stateKey } from '../persistence/state-records.js';
import {
  type Decoded,
  type DecodedBatch,
  DONE,
  errorResult,
  groupsOf,
  levelNeeded,
  NO_BATCH,
  type PlainCommand,
  plainOf,
} from './batches.js';
import { CommandTally, liveIn, type PreparedRanges, type SlotTally } from '../kv/delete-ranges.js';
import { type CommandContext, ExactlyOnce, mayChange, type Mutation } from '../session/exactly-once.js';
import type { IdempotencyTable } from '../session/idempotency-table.js';
import {
  type JournalTable,
  SequenceAllocator,
  numberIn,
  TOO_MANY_JOURNALS,
} from '../journal/journal-table.js';
import { PermissionChecker } from '../auth/permission-checker.js';
import { KeySpace } from '../kv/key-space.js';
import type { LeaseTable } from '../lease/lease-table.js';
import type { RightsTable } from '../auth/auth-table.js';
import { largeBytesOf, type Session, type SessionTable } from '../session/session-table.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import { isFailure, type LiveKeysResolver, noLease, runTxn, type TxnEvaluationContext } from '../kv/txn.js';
import { DeleteSet } from '../kv/delete-set.js';

/** A slot holds fewer commands than this, so slot * COMMANDS_PER_SLOT + index identifies a command uniquely. */
const COMMANDS_PER_SLOT = 2 ** 16;

const NO_KEY = new Uint8Array(0);
/**
 * The result of a command that requires more than the cluster version in effect. Members that support only a lower
 * version also treat it as a no-op. A leader does not propose such a command.
 */
const LEVEL_TOO_LOW = errorResult('KVD_LEVEL_TOO_LOW', 'not every member understands this command');
type CommandOf<Type> = Extract<Command, { readonly type: Type }>;

export class StateModel {
  readonly generation: number;
  readonly space: KeySpace;
  /** Where earlier versions are stored on disk. */
  readonly spans: VersionSpans;
  readonly compactedRevision = new CompactedRevision();
  readonly sessions: SessionTable;
  readonly idempotency: IdempotencyTable;
  readonly leases: LeaseTable;
  readonly rights: RightsTable;
  readonly journals: JournalTable;
  readonly queues: QueueTable;
  readonly judge: PermissionChecker;
  readonly once: ExactlyOnce;
  private readonly dealer: JobDispatcher;
  appliedThrough: Slot;
  clusterMs: ClusterMs;
  compactRevision: Revision;
  /** The compact revision of the system keyspace. It applies if it is higher than `compactRevision`. */
  private programsCompactRevision: Revision;
  retention: Retention;
  configurations: readonly ConfigurationAt[];
  /** The highest ballot of any applied batch. */
  leader: LeaderBallot;
  readonly runningHash: Hash64;
  /** The index in its batch of the command being applied, or null outside any command. */
  commandIndex: number | null = null;
  /** The highest cluster version that this build supports. */
  private readonly level: number;
  /** The cluster version at the slot being applied. */
  private slotLevel = 0;

  /** Everything in the state except the keys. */
  readonly tables: Tables;

  constructor(
    readonly store: OrderedStore,
    { head, tables, queues }: LoadedState,
    options: KvStateOptions,
  ) {
    const { sessions, idempotency, leases, rights, journals } = tables;
    this.tables = tables;
    this.generation = head.generation;
    this.sessions = sessions;
    this.idempotency = idempotency;
    this.leases = leases;
    this.rights = rights;
    this.journals = journals;
    this.judge = new PermissionChecker(rights, sessions, leases);
    this.once = new ExactlyOnce(tables, {
      nowMs: () => this.clusterMs,
      run: (decoded, call) => this.run(decoded, call),
      mutate: (command, call, session) => this.mutate(command, call, session),
      isSkipped: (position) =>
        options.isSkipped?.(Math.floor(position / COMMANDS_PER_SLOT), position % COMMANDS_PER_SLOT) ?? false,
    });
    this.space = new KeySpace(store, head, leases, rights.accounts, options);
    this.queues = queues;
    this.dealer = new JobDispatcher(this.space, journals, queues);
    this.spans = new VersionSpans(options.spanRevisions, options.versions);
    for (const { hash } of tables.all) this.space.hash.subtract(hash);
    this.appliedThrough = head.appliedThrough;
    this.clusterMs = head.clusterMs;
    this.rights.clusterMs = head.clusterMs;
    this.compactRevision = head.compactRevision;
    this.programsCompactRevision = head.programsCompactRevision;
    this.retention = head.retention;
    this.configurations = head.configurations;
    this.leader = head.leader;
    this.runningHash = head.runningHash.clone();
    this.level = options.level ?? LEVEL;
  }

  get revision(): Revision {
    return this.space.revision;
  }

  contentHash(): Hash64 {
    return this.tables.hashWith(this.space.hash);
  }

  private readonly lookup = (key: string): KvRecord | null => this.space.lookup(key);

  /** Reads the on-disk record under a logical key. */
  readonly onDisk = (logical: Buffer): Buffer | undefined =>
    this.store.get(stateKey(this.generation, logical));

  /** @throws KvdError KVD_FUTURE_REVISION, KVD_COMPACTED: the range cannot be read as of this revision */
  checkRevision(revision: Revision, range: KeyStringRange): void {
    if (revision > this.revision) {
      const message = `revision ${revision} was asked for, but this replica is at ${this.revision}`;
      throw new KvdError('KVD_FUTURE_REVISION', message);
    }
    const oldest = this.compactRevisionOf(range);
    if (revision < oldest) throw compacted(revision, oldest);
  }

  /**
   * Runs a read as of a revision. If the revision is compacted during the read, that error replaces any other, since it
   * explains them.
   * @throws as checkRevision()
   */
  *asOf<T>(revision: Revision, range: KeyStringRange, read: Steps<T>): Steps<T> {
    this.checkRevision(revision, range);
    try {
      return yield* read;
    } finally {
      this.checkRevision(revision, range);
    }
  }

  /** Reads of this range below the returned revision are rejected, because their results could be incomplete. */
  compactRevisionOf(range: KeyStringRange): Revision {
    const { compactRevision, programsCompactRevision } = this;
    return overlapsSystemKeys(range) ? Math.max(compactRevision, programsCompactRevision) : compactRevision;
  }

  /** True if this revision's changes to system keys may have been compacted, even though its other changes were not. */
  mayLack(revision: Revision): boolean {
    return revision <= this.programsCompactRevision;
  }

  /**
   * Returns the current head of the state. The fields that describe the on-disk history are taken from the existing
   * head.
   */
  head({ kept, programsFrom }: StateHead): StateHead {
    const { generation, appliedThrough, revision, clusterMs, configurations, compactRevision, retention } =
      this;
    const { others, programs } = this.space.meters;
    // Members on a lower cluster version would not understand the marks.
    const hasMarks = this.levelAt(appliedThrough + 1) >= HISTORY_LEVEL;
    const marks = {
      others: hasMarks ? [...others.marks] : [],
      programs: hasMarks ? [...programs.marks] : [],
    };
    return {
      generation,
      appliedThrough,
      revision,
      programsCompactRevision: this.programsCompactRevision,
      programsFrom,
      marks,
      clusterMs,
      runningHash: this.runningHash.clone(),
      contentHash: this.contentHash(),
      keys: this.space.keys,
      configurations,
      compactRevision,
      retention,
      kept,
      leader: this.leader,
    };
  }

  /**
   * Applies a slot. The caller must ensure that slots arrive in order (S6). `decoded` is the batch in `value`. Commands
   * after the one that created `lastRevision` are skipped.
   */
  apply(
    slot: Slot,
    value: Value,
    decoded: DecodedBatch,
    ranges: PreparedRanges,
    lastRevision = Number.POSITIVE_INFINITY,
  ): readonly CommandResult[] {
    if (value.type === 'configuration') {
      this.configurations = addConfiguration(this.configurations, slot, value.configuration);
    }
    this.journals.enter(this.configurations.at(-1)?.configuration.clusterId ?? '', slot);
    const batch = this.isOvertaken(decoded.ballot) ? NO_BATCH : decoded;
    if (batch.ballot.counter > 0) this.leader = batch.ballot;
    this.advanceClock(batch.clusterMs);
    const { wallMs } = batch;
    const level = this.levelAt(slot);
    this.slotLevel = level;
    this.queues.enterLevel(level, this.lookup);
    const inSlot = { deleted: 0 };
    if (level >= IDENTITY_LEVEL && wallMs > 0) this.rights.endByClusterTime(wallMs);
    const results = batch.commands.map((command, index) => {
      this.commandIndex = index;
      if (this.revision >= lastRevision) return DONE;
      if (levelNeeded(batch, index) > level) return LEVEL_TOO_LOW;
      const token = batch.tokens[index] ?? NO_TOKEN;
      const asker: Principal | null = this.rights.askerOf(token, wallMs);
      const refusal = this.judge.refusalOfCommand(command, asker, level);
      if (refusal !== null) return errorResult(refusal.code, refusal.message);
      const position = slot * COMMANDS_PER_SLOT + index;
      return this.run(command, {
        position,
        wallMs,
        ranges,
        inSlot,
        idempotencyKey: NO_KEY,
        asker: asker?.name ?? '',
        isAdmin: asker?.admin ?? false,
        writer: level >= QUOTAS_LEVEL && token !== OWN_TOKEN ? asker : null,
        taker: { owner: asker?.owner ?? '', isReplica: token === OWN_TOKEN, level },
        principal: asker?.name ?? '',
        reason: '',
      });
    });
    this.commandIndex = null;
    this.rights.accounts.settle();
    for (const meter of Object.values(this.space.meters)) meter.mark(this.clusterMs);
    this.appliedThrough = slot;
    this.configurations = trimConfigurations(this.configurations, slot);
    this.chain(slot);
    return results;
  }

  /**
   * Rule: a batch whose ballot is lower than that of an already applied batch is a no-op. Neither its commands nor its
   *   time take effect.
   * Why: its leader was superseded before enough replicas had accepted the batch, and a later leader had to propose it
   *   again. Its clients may have retried their requests long ago, and the stored results that would reveal this may
   *   have been discarded. Leases may have been granted since at a cluster time earlier than the batch's.
   * Why safe: no client has received its results. Its leader would respond when it applies the slot, and the batch is a
   *   no-op there too.
   */
  private isOvertaken(ballot: LeaderBallot): boolean {
    return ballot.counter > 0 && compareLeaders(ballot, this.leader) < 0;
  }

  /**
   * Builds the report of tokens and permissions. Fields that members on a lower cluster version do not support are
   * omitted.
   */
  report(token: TokenId, wallMs: number, list: boolean): AuthReport {
    const { roles = [], ...report } = this.rights.report(token, wallMs, list);
    const level = this.levelAt(this.appliedThrough + 1);
    const tokens = report.tokens.map((each) => {
      const { name, id, rights, createdMs, quota, used, ...rest } = each;
      if (level < ROLES_LEVEL) return { name, id, rights, createdMs };
      const held = list && { held: this.heldBy(name) };
      return {
        name,
        id,
        rights,
        createdMs,
        ...rest,
        ...held,
        ...(level >= QUOTAS_LEVEL && quota && used && { quota, used }),
      };
    });
    return level < ROLES_LEVEL ? { ...report, tokens } : { ...report, roles, tokens };
  }

  private heldBy(name: string): HeldResourceCounts {
    const owner = this.rights.ownerNamed(name);
    return {
      sessions: this.sessions.countOf(owner),
      leases: this.leases.countOf(owner),
      idempotencyKeys: this.idempotency.countOf(owner),
    };
  }

  /** The cluster version that determines which commands take effect in a slot. */
  levelAt(slot: Slot): number {
    return Math.min(this.level, levelAt(this.configurations, slot));
  }

  /**
   * Advances cluster time, which never moves backward. Sessions and stored results expire before the slot's commands
   * run.
   */
  private advanceClock(clusterMs: ClusterMs): void {
    if (clusterMs <= this.clusterMs) return;
    this.clusterMs = clusterMs;
    this.rights.clusterMs = clusterMs;
    this.sessions.expire(clusterMs);
    this.idempotency.expire(clusterMs);
  }

  /** S12: the running hash covers every effect of the slot, because it includes the content hash. */
  private chain(slot: Slot): void {
    const content = this.contentHash();
    const latest = this.configurations.at(-1)?.slot ?? 0;
    const { keepRevisions, keepMs } = this.retention;
    const { revision, clusterMs, compactRevision } = this;
    for (const value of [slot, revision, clusterMs, content.a, content.b, latest])
      this.runningHash.mix(value);
    for (const value of [compactRevision, keepRevisions, keepMs]) this.runningHash.mix(value);
    // Below HISTORY_LEVEL this is always 0, and members on a lower cluster version do not have it.
    if (this.programsCompactRevision > 0) this.runningHash.mix(this.programsCompactRevision);
  }

  /**
   * Dry run: returns the error that the command would currently get because of its ranges, or null if there is none.
   */
  refusalOf(decoded: Decoded, ranges: PreparedRanges): CommandResult | null {
    const command = plainOf(decoded);
    if (command?.type !== 'delete-range' && command?.type !== 'txn') return null;
    const call = {
      ranges,
      inSlot: { deleted: 0 },
      taker: DRY_RUN_OWNER,
      writer: null,
      position: 0,
      wallMs: 0,
    };
    return tooLarge(
      command.type === 'txn'
        ? runTxn(this.space, command, this.txnCall(call))
        : this.live(ranges, call.inSlot)(command),
    );
  }

  private run(decoded: Decoded, call: CommandContext): CommandResult {
    switch (decoded.type) {
      case 'error':
        return decoded.result;
      case 'keyed':
        return this.once.runKeyed(decoded, call);
      case 'plain': {
        const { reason } = decoded;
        // The identity proven by a token takes precedence over the one that the client claims.
        const principal = call.asker || decoded.principal;
        return this.runPlain(
          decoded.command,
          principal + reason === '' ? call : { ...call, principal, reason },
        );
      }
    }
  }

  private runPlain(command: PlainCommand, call: CommandContext): CommandResult {
    switch (command.type) {
      case 'open-session':
        return this.once.openSession(call, command.principal ?? '');
      case 'keep-alive':
        return this.once.keepAlive(command.session);
      case 'close-session':
        return this.once.closeSession(command.session);
      case 'lease-keep-alive':
        return this.keepLeaseAlive(command.lease);
      case 'expire-leases':
        for (const lease of command.leases) this.expireLease(lease, call);
        return DONE;
      case 'tend-queues':
        return this.tendQueues(command, call);
      case 'compact':
      case 'compact-programs':
        return this.compact(command);
      case 'outcome':
        return this.once.outcome(command.session, command.sequence, call);
      case 'keyed-outcome':
        return this.once.keyedOutcome(command.idempotencyKey, call);
      default:
        return command.origin.session === 0
          ? this.mutate(command, call, null)
          : this.once.mutateOnce(command, call);
    }
  }

  private mutate(command: Mutation, call: CommandContext, session: Session | null): CommandResult {
    // Checked after the stored results, so that a retry always gets its original response.
    if (groupsOf(command).some((group) => group.some((range) => call.ranges.refused.has(range))))
      return errorResult('KVD_OVERLOADED', 'too many ranges are deleted or compared at once');
    switch (command.type) {
      case 'put':
        return this.put(command.key, command.value, call, this.note(command.origin, call, session));
      case 'delete':
        return this.delete(command.key, this.note(command.origin, call, session));
      case 'delete-range': {
        const live = this.live(call.ranges, call.inSlot)(command);
        if (isFailure(live)) return live;
        const changes = this.space.changesOf(live);
        return (
          this.tooManySteps(changes) ?? this.deleteAll(changes, this.note(command.origin, call, session))
        );
      }
      case 'txn':
        return this.txn(command, call, session);
      case 'guarded':
        return this.guarded(command, call, session);
      case 'lease-grant':
        return this.grantLease(command, call);
      case 'lease-revoke':
        return this.endLease(command.lease, call, this.note(command.origin, call, session));
      case 'set-retention':
        this.retention = { keepRevisions: command.keepRevisions, keepMs: command.keepMs };
        return DONE;
      case 'keep-journal':
        return this.keepJournal(command, call);
      case 'token-create':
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
        return this.changeRights(command, call);
      case 'token-revoke':
        return this.revokeToken(command, call);
    }
  }

  private guarded(guard: CommandOf<'guarded'>, call: CommandContext, session: Session | null): CommandResult {
    const { origin, historyFrom, authRevision, command } = guard;
    if (historyFrom > 0 && historyFrom <= this.compactRevision)
      return errorResult(
        'KVD_COMPACTED',
        `the history is compacted through revision ${this.compactRevision}`,
      );
    if (authRevision > 0 && authRevision !== 1 + this.rights.changes)
      return errorResult('KVD_CONDITION_FALSE', 'users or roles have changed since they were read');
    const result =
      command.type === 'compact' ? this.compact(command) : this.mutate({ ...command, origin }, call, session);
    if (result.type !== 'done' && result.type !== 'lease') return result;
    return { type: 'applied', revision: this.revision, lease: result.type === 'lease' ? result.lease : 0 };
  }

  private keepJournal(
    { journal, keepEntries, keepMs }: CommandOf<'keep-journal'>,
    { taker }: CommandContext,
  ): CommandResult {
    const prefix = journalPrefix(journal);
    if (!this.journals.has(prefix) && !this.journals.mayBegin(taker)) return TOO_MANY_JOURNALS;
    this.journals.keep(prefix, { keepEntries, keepMs }, taker, this.clusterMs);
    return DONE;
  }

  private changeRights(
    command: RightsCommand,
    { position, wallMs, taker, asker }: CommandContext,
  ): CommandResult {
    return this.rights.run(command, { position, wallMs, level: taker.level, by: asker });
  }

  private revokeToken(command: CommandOf<'token-revoke'>, call: CommandContext): CommandResult {
    const owner = this.rights.ownerNamed(command.name);
    const result = this.changeRights(command, call);
    if (result.type !== 'error' && call.taker.level >= IDENTITY_LEVEL) this.sessions.endOf(owner);
    return result;
  }

  private put(key: Uint8Array, value: Uint8Array, call: CommandContext, note: RevisionNote): CommandResult {
    const text = keyText(key);
    const before = this.space.lend(text);
    const after = this.space.recordOfPut(
      key,
      value,
      before,
      this.rights.accounts.numberFor(call.writer, key),
    );
    const changes = [{ key: text, before, after }];
    const refusal = this.overQuota(changes, call);
    if (refusal !== null) return refusal;
    this.recordSequenceNumber(text, call);
    return { type: 'put', revision: this.commit(changes, note) };
  }

  private overQuota(
    changes: readonly (Change | DeleteSet)[],
    { writer }: CommandContext,
  ): CommandResult | null {
    if (writer === null || !this.rights.enabled) return null;
    return this.rights.accounts.refusalOf(writer, changes, this.slotLevel);
  }

  /**
   * Deleting a job also deletes its steps, so without a limit a small command could create an arbitrarily large
   * revision.
   */
  private tooManySteps(
    changes: readonly (Change | DeleteSet)[],
    replaced?: ReplacedJobs,
  ): CommandResult | null {
    if (this.dealer.deletedSteps(changes.filter(isSingle), replaced) <= DELETED_STEPS_MAX) return null;
    const message = `these jobs have more than ${DELETED_STEPS_MAX} steps together: delete them in parts`;
    return errorResult('KVD_TOO_LARGE', message);
  }

  /** The key may belong to a journal entry or a job whose sequence number was chosen by the writer. */
  private recordSequenceNumber(key: string, { taker }: CommandContext): void {
    const found = taker.level < JOURNALS_LEVEL ? null : numberIn(key, taker.level);
    if (found !== null) this.journals.note(found, taker, this.clusterMs);
  }

  private delete(key: Uint8Array, note: RevisionNote): CommandResult {
    const text = keyText(key);
    const before = this.space.lend(text);
    return this.deleteAll(before === null ? [] : [{ key: text, before, after: null }], note);
  }

  private deleteAll(changes: readonly (Change | DeleteSet)[], note: RevisionNote): CommandResult {
    let deleted = 0;
    for (const change of changes) deleted += change instanceof DeleteSet ? change.length : 1;
    const revision = deleted === 0 ? this.revision : this.commit(changes, note);
    return { type: 'deleted', revision, deleted };
  }

  private commit(
    changes: readonly (Change | DeleteSet)[],
    note: RevisionNote,
    settlement: DispatchTriggers = {},
  ): Revision {
    if (!changes.every(isSingle)) return this.commitLarge(changes, note, settlement);
    const isOfQueue = changes.some(({ key }) => key.startsWith(QUEUES));
    return this.space.commit(isOfQueue ? this.withJobs(changes, note, settlement) : changes, note);
  }

  /**
   * The dispatcher cannot inspect the keys of a bulk deletion. If some of them belong to queues, the leader's timers
   * follow up.
   */
  private commitLarge(
    changes: readonly (Change | DeleteSet)[],
    note: RevisionNote,
    settlement: DispatchTriggers,
  ): Revision {
    const bulkDeletesJobs = changes.some(
      (change) => change instanceof DeleteSet && containsQueueKeys(change),
    );
    if (this.queues.isStrict && !bulkDeletesJobs) {
      const settled = this.withJobs(changes.filter(isSingle), note, settlement);
      return this.space.commitLarge(inOriginalOrder(changes, settled), note);
    }
    for (const change of changes)
      if (change instanceof DeleteSet) this.queues.noteVictims(change);
      else this.queues.note(change.key, change.after);
    return this.space.commitLarge(changes, note);
  }

  /** Appends the changes that queues make automatically as a result of these changes. */
  private withJobs(
    changes: readonly Change[],
    { wallMs }: RevisionNote,
    settlement: DispatchTriggers,
  ): readonly Change[] {
    if (this.slotLevel >= JOBS_LEVEL)
      return this.dealer.settle(changes, { clusterMs: this.clusterMs, wallMs }, settlement);
    for (const { key, after } of changes) this.queues.note(key, after);
    return changes;
  }

  private tendQueues(command: CommandOf<'tend-queues'>, call: CommandContext): CommandResult {
    const { space, queues, rights, clusterMs } = this;
    const { wallMs } = call;
    const note = { ...NO_NOTE, wallMs, clusterMs: this.historyClusterMs, reason: 'time has come for jobs' };
    const commit = (changes: readonly Change[], settlement: DispatchTriggers): void => {
      const settled = this.withJobs(changes, note, settlement);
      if (settled.length > 0) space.commit(settled, note);
    };
    return applyQueueTimers(command, {
      space,
      queues,
      rights,
      clusterMs,
      wallMs,
      txnCall: () => this.txnCall(call),
      commit,
    });
  }

  private txnCall(
    {
      ranges,
      inSlot,
      taker,
      writer,
      position,
      wallMs,
    }: Pick<CommandContext, 'ranges' | 'inSlot' | 'taker' | 'writer' | 'position' | 'wallMs'>,
    bytesMax = TXN_RESULT_BYTES_MAX,
  ): TxnEvaluationContext {
    const numbers = new SequenceAllocator(this.journals, taker);
    return {
      liveIn: this.live(ranges, inSlot),
      numbers,
      queues: this.queues,
      accountFor: (key) => this.rights.accounts.numberFor(writer, key),
      level: this.slotLevel,
      bytesMax,
      position,
      wallMs,
    };
  }

  private txn(command: TxnCommand, call: CommandContext, session: Session | null): CommandResult {
    const isResultStored = mayChange(command) || call.idempotencyKey.length > 0;
    const txnCall = this.txnCall(call, isResultStored ? TXN_KEPT_RESULT_BYTES_MAX : TXN_RESULT_BYTES_MAX);
    const done = runTxn(this.space, command, txnCall);
    if (isFailure(done)) return done;
    const { succeeded, changes, results, replaced } = done;
    const result = { type: 'txn', revision: this.revision, succeeded, results } as const;
    if (isResultStored && !this.once.hasRoomForLarge(call, session) && largeBytesOf(result) > 0)
      return errorResult('KVD_OVERLOADED', 'too many large results of transactions are kept');
    if (changes.length === 0) return result;
    const isExempt =
      this.slotLevel >= STRICT_QUEUES_LEVEL &&
      isExemptFromQuota(succeeded ? command.success : command.failure);
    const refusal = (isExempt ? null : this.overQuota(changes, call)) ?? this.tooManySteps(changes, replaced);
    if (refusal !== null) return refusal;
    txnCall.numbers.commit(this.clusterMs);
    for (const change of changes)
      if (!(change instanceof DeleteSet) && change.after !== null)
        this.recordSequenceNumber(change.key, call);
    return {
      ...result,
      revision: this.commit(changes, this.note(command.origin, call, session), { replaced }),
    };
  }

  /** Returns a function that resolves the ranges of one command, in order, to their live keys. */
  private live(ranges: PreparedRanges, inSlot: SlotTally): LiveKeysResolver {
    const tally = new CommandTally(inSlot);
    return (range) => {
      const loaded = ranges.disk.get(range);
      if (loaded === undefined) throw new Error('S6: a range is read that was not prepared');
      const layers = new Set([...this.space.writeBack.layers(), ...loaded.layers]);
      const live = liveIn(range, [...layers], loaded.victims);
      if (isFailure(live)) return live;
      const refusal = tally.refusalOf(range, live);
      return refusal ?? (this.slotLevel >= STRICT_QUEUES_LEVEL ? this.space.withAllRecords(live) : live);
    };
  }

  private grantLease(
    { id, ttlMs, leftMs = ttlMs }: CommandOf<'lease-grant'>,
    call: CommandContext,
  ): CommandResult {
    const { leases } = this;
    if (!leases.mayGrant(call.taker)) return errorResult('KVD_OVERLOADED', 'too many leases are held');
    const name = id === undefined ? { id: leases.freeFrom(call.position) } : leaseName(id);
    if (leases.get(name.id) !== undefined) return errorResult('KVD_LEASE_EXISTS', `there is a lease ${id}`);
    leases.grant(name, { ttlMs, expiresMs: this.clusterMs + leftMs, owner: call.taker.owner });
    return { type: 'lease', lease: name.id, ttlMs };
  }

  private keepLeaseAlive(id: LeaseId): CommandResult {
    const lease = this.leases.get(id);
    if (lease === undefined) return noLease(id);
    this.leases.keepAlive(lease, this.clusterMs);
    return { type: 'lease', lease: id, ttlMs: lease.ttlMs };
  }

  /** Expires the lease, unless it was renewed after the leader proposed its expiry. */
  private expireLease(id: LeaseId, call: CommandContext): void {
    const lease = this.leases.get(id);
    if (lease === undefined || lease.expiresMs > this.clusterMs) return;
    const { wallMs } = call;
    const note = { ...NO_NOTE, wallMs, clusterMs: this.historyClusterMs, reason: `lease ${id} expired` };
    this.endLease(id, call, note);
  }

  private endLease(id: LeaseId, { ranges }: CommandContext, note: RevisionNote): CommandResult {
    const lease = this.leases.get(id);
    if (lease === undefined) return noLease(id);
    const changes = this.space.endOf(lease, ranges.leases.get(id));
    this.leases.remove(lease);
    return this.deleteAll(changes, note);
  }

  private compact({ type, revision }: CommandOf<'compact' | 'compact-programs'>): CommandResult {
    if (revision > this.revision) {
      return errorResult('KVD_FUTURE_REVISION', `the cluster is at revision ${this.revision}`);
    }
    const { others, programs } = this.space.meters;
    programs.forget(revision);
    if (type === 'compact') {
      others.forget(revision);
      this.compactRevision = Math.max(this.compactRevision, revision);
    } else this.programsCompactRevision = Math.max(this.programsCompactRevision, revision);
    return DONE;
  }

  private note(origin: Origin, call: CommandContext, session: Session | null): RevisionNote {
    return {
      wallMs: call.wallMs,
      session: origin.session,
      sequence: origin.sequence,
      idempotencyKey: call.idempotencyKey,
      principal: call.principal === '' && session !== null ? nameOfOwner(session.principal) : call.principal,
      reason: call.reason,
      clusterMs: this.historyClusterMs,
    };
  }

  /** The cluster time to record in the history. 0 if members running earlier releases could not read it. */
  private get historyClusterMs(): ClusterMs {
    return this.slotLevel >= TIMES_LEVEL ? this.clusterMs : 0;
  }
}

/** The quota owner for a dry run of a command, before it is actually applied. */
const DRY_RUN_OWNER: QuotaOwner = { owner: '', isReplica: true, level: LEVEL };

function tooLarge(done: ReturnType<LiveKeysResolver> | ReturnType<typeof runTxn>): CommandResult | null {
  return isFailure(done) && done.code === 'KVD_TOO_LARGE' ? done : null;
}

function isSingle(change: Change | DeleteSet): change is Change {
  return !(change instanceof DeleteSet);
}

/**
 * Returns `changes` with the single-key changes replaced by those in `settled`. Changes that appear only in `settled`
 * come last.
 */
function inOriginalOrder(
  changes: readonly (Change | DeleteSet)[],
  settled: readonly Change[],
): readonly (Change | DeleteSet)[] {
  const left = new Map(settled.map((change) => [change.key, change]));
  const ordered = changes.flatMap((change): Change | DeleteSet | [] => {
    if (change instanceof DeleteSet) return change;
    const own = left.get(change.key);
    left.delete(change.key);
    return own ?? [];
  });
  return [...ordered, ...left.values()];
}

const NO_NOTE: RevisionNote = {
  wallMs: 0,
  session: 0,
  sequence: 0,
  idempotencyKey: NO_KEY,
  principal: '',
  reason: '',
};

export function compacted(revision: Revision, oldest: Revision): KvdError {
  const message = `revision ${revision} is compacted, the oldest that can be read is ${oldest}`;
  return new KvdError('KVD_COMPACTED', message);
}
