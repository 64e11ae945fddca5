/**
 * `kvctl recover`: disaster recovery after a majority of the replicas is lost for good. It works offline, on copies of
 * the surviving replicas' data directories. `plan` reports what can be recovered and whether acknowledged writes may be
 * lost. `apply` writes the data directories of a new cluster.
 *
 * The directories of kvd/log are handled by ../log/recovery.ts.
 *
 * Recovery also helps when a command in the log fails to apply and so stops the replicas: --skip leaves it out.
 */
import type { Recovery } from '@kvd/recovery';
import { RESTORED_TOKENS_WARNING } from '../backup/print-restored.js';
import {
  erasuresOption,
  readErasuresFile,
  reappliedOutput,
  reportUnknownErasures,
} from '../backup/erasures-file.js';
import { RECOVER_APPLY_HELP, RECOVER_PLAN_HELP } from '../backup/help-texts.js';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { parseSkip, skippedJson } from '../backup/skipped-commands.js';
import { type RecoveryModule, withRecoveryModule } from '../backup/with-recovery.js';
import { flag, variadic, optionalText, repeatable } from '../cli/option-kinds.js';
import { NEW_CLUSTER_OR_LOG_OPTIONS, requirePeers } from '../cli/peers.js';
import { type Args, command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { EXIT, refused } from '../errors.js';
import { parseBytes, printable } from '../io/bytes.js';
import { checkDirectory } from '../io/files.js';
import { requireReplicaPlatform } from '../platform.js';

const survivorOptions = {
  directories: variadic(
    'data directories of the surviving replicas, which must be stopped; they are not modified',
  ),
  scratch: optionalText(
    'working directory, with enough space for a copy of the data directories [the temporary directory]',
  ),
  skip: repeatable(
    'skip a command that cannot be applied: SLOT:INDEX, SLOT:clock, or failing for all that fail',
  ),
};

/** Imported lazily: it renders tables, which other commands need not load. */
const importPlanFormatter = () => import('../backup/recovery-plan.js');

const importLogRecovery = () => import('../log/recovery.js');

export const RECOVER_COMMANDS: CommandRows = {
  'recover plan <directories..>': command({
    summary: 'show what can be recovered and what may be lost',
    globalOptions: [],
    options: survivorOptions,
    epilogue: RECOVER_PLAN_HELP,
    run: async (context, args) => {
      requireReplicaPlatform();
      const { areLogs, printPlan } = await importLogRecovery();
      if (areLogs(args.directories)) return printPlan(context.out, args);
      return withRecovery(context, args, async ({ plan }) => {
        const { planJson, planText } = await importPlanFormatter();
        await context.out.result(planJson(plan), planText(plan));
        return plan.nothingLost ? EXIT.done : EXIT.negative;
      });
    },
  }),

  'recover apply <directories..>': command({
    summary: 'create a new cluster according to the plan',
    globalOptions: ['hex', 'base64'],
    options: {
      directories: survivorOptions.directories,
      ...NEW_CLUSTER_OR_LOG_OPTIONS,
      'accept-loss': flag('proceed even if acknowledged writes may be lost'),
      skip: survivorOptions.skip,
      'delete-key': repeatable(
        'delete this key from the new cluster, because it would also stop that cluster',
      ),
      erasures: erasuresOption,
      scratch: survivorOptions.scratch,
    },
    epilogue: RECOVER_APPLY_HELP,
    run: async (context, args) => {
      requireReplicaPlatform();
      checkDirectory(args.data);
      const { areLogs, applyPlan } = await importLogRecovery();
      if (areLogs(args.directories)) return applyPlan(context.out, args);
      const erasures = await readErasuresFile(args.erasures);
      await withRecoveryModule(async ({ checkDataDirectory }) => {
        for (const directory of args.directories) checkDataDirectory(directory);
      }, 'RECOVER');
      const members = requirePeers(args.peers);
      return withRecovery(context, args, async (recovery) => {
        const { nothingLost, skipped } = recovery.plan;
        const deleteKeys = args.deleteKey.map((key) => parseBytes(key, context.encoding));
        const lossLines = (await importPlanFormatter()).possibleLossText(recovery.plan);
        // Possible data loss needs --accept-loss. But if a log command failed to apply and --skip did not name it
        // (`isRequested` is false), go on to bootstrap(), which throws a more useful error.
        if (!nothingLost && !args.acceptLoss && skipped.every(({ isRequested }) => isRequested))
          throw refused(`${lossLines.join(' ')} Review the plan; use --accept-loss to proceed anyway.`);
        const { data: directory, revisionStep } = args;
        const {
          clusterId,
          directories: createdDirectories,
          reapplied,
          hasTokens,
          ...newState
        } = await recovery.bootstrap({ directory, members, revisionStep, deleteKeys, erasures });
        if (!nothingLost || skipped.length > 0 || erasures !== undefined)
          reportUnknownErasures(context, erasures);
        if (hasTokens && (!nothingLost || skipped.length > 0)) context.out.log(RESTORED_TOKENS_WARNING);
        const erased = reappliedOutput(reapplied);
        // An incarnation is the identity of a data directory, like a member ID in etcd.
        const directories = createdDirectories.map(({ replicaId, incarnation, path }) => ({
          replica: replicaId,
          incarnation,
          path,
        }));
        const lines = [
          `new cluster ${clusterId}: ${newState.keys} keys, revision ${newState.revision}, contents ${newState.contentHash}`,
          ...directories.map(({ replica, path }) => `  replica ${replica}: ${path}`),
          ...lossLines,
          ...deleteKeys.map((key) => `DELETED: the key ${printable(key)}`),
          ...erased.lines,
          'An archive of the old cluster does not follow this one: give kvctl archive run a new directory.',
        ];
        await context.out.result(
          {
            cluster: clusterId,
            nothingLost,
            ...newState,
            directories,
            skipped: skipped.map(skippedJson),
            deletedKeys: args.deleteKey,
            ...erased.fields,
          },
          lines.join('\n'),
        );
      });
    },
  }),
};

/** Runs `work` on private copies of the directories. The copies are removed at the end, even after a signal. */
function withRecovery<T>(
  { out }: Context,
  { directories, scratch, skip }: Args<typeof survivorOptions>,
  work: (recovery: Recovery, recoveryModule: RecoveryModule) => Promise<T>,
): Promise<T> {
  const skipRequests = skip.map(parseSkip);
  return withRecoveryModule(
    (recoveryModule) =>
      withScratchDirectory(scratch, 'recover', async (scratchDir) => {
        // `onWait` gets the reason while recovery waits for the disk, and null when it continues.
        const recovery = await recoveryModule.openRecovery(directories, {
          scratch: scratchDir,
          skip: skipRequests,
          onWait: (reason) => {
            if (reason !== null) out.log(`waiting for the disk: ${reason}`);
          },
        });
        try {
          return await work(recovery, recoveryModule);
        } finally {
          await recovery.close();
        }
      }),
    'RECOVER',
  );
}
