/**
 * `kvctl member`: lists the members, changes the membership, transfers leadership, sets the leader preference, and previews a change (dry run). The
 * cluster carries out a change in steps, in the background. kvctl submits the change, and then polls the membership
 * report until it shows the requested result.
 */
import type { MemberChange, MembersReport } from '@kvd/store-protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Context } from '../context.js';
import { EXIT, type ExitCode } from '../errors.js';
import { MembersClient } from '../members/members-client.js';
import { type ChangeProgress, waitForChange } from '@kvd/protocol';
import { MembersProgress } from '../members/members-progress.js';
import {
  aftermathLines,
  doneText,
  isFeasible,
  membersText,
  planText,
  presentPlanText,
} from '../members/members-text.js';
import { moveLeader } from '../members/move-leader.js';
import {
  layoutWarningLines,
  leaderPlacementOf,
  pinnedLeaderText,
  preferenceText,
} from '../members/sites-text.js';
import { checkSingleCluster } from '../replicas.js';
import { StopHandler } from '../stop.js';

const POLL_MS = 100;

export interface ChangeOptions {
  /** Make the change even if the cluster's safety checks would refuse it. */
  readonly force: boolean;
  /** How long to wait for the change to complete. 0 waits only until it is in the log. */
  readonly waitMs: number;
}

export async function memberList(context: Context): Promise<ExitCode> {
  const report = await (await clientOf(context)).list();
  if (context.out.format === 'text') await context.out.write(`${membersText(report)}\n`);
  else {
    for (const member of report.members) await context.out.result(member);
    // A waiting replica has contacted the cluster, but is not yet a member.
    for (const replica of report.waiting) await context.out.result({ waiting: true, ...replica });
  }
  return EXIT.done;
}

/** Prints the leader preference. */
export async function memberPreference(context: Context): Promise<ExitCode> {
  const placement = leaderPlacementOf(await (await clientOf(context)).list());
  await context.out.result(placement, preferenceText(placement.preferredSites));
  if (placement.leaderPinned) context.out.hint(pinnedLeaderText(placement));
  return EXIT.done;
}

/** The names of the cluster's sites, for tab completion. */
export async function siteNames(context: Context): Promise<string[]> {
  const { layout } = await (await clientOf(context)).list();
  return layout?.sites.map(({ name }) => name) ?? [];
}

/**
 * Dry run: prints the steps that `change` would take, or the members if `change` is null. Exits with 1 when the change
 * would be refused.
 */
export async function memberPlan(
  context: Context,
  change: MemberChange | null,
  force: boolean,
): Promise<ExitCode> {
  const report = await (await clientOf(context)).request({ change, plan: true, force });
  // `tolerance` says how many failures the cluster can survive. A step's `refused` is the reason for refusing it, or
  // ''.
  const { slot, leader, tolerance, message, layout } = report;
  const isRefused = report.steps.some((step) => step.refused !== '');
  // `during` and `after` predict the effect of a step. They are meaningless if even --force cannot take that step.
  const steps = report.steps.map((step) =>
    isFeasible(step) ? step : { ...step, during: null, after: null, layout: undefined },
  );
  const text = change === null ? presentPlanText(report) : planText(report);
  const sites = layout && { layout, ...leaderPlacementOf(report) };
  await context.out.result({ slot, leader, tolerance, steps, refused: isRefused, message, ...sites }, text);
  return isRefused ? EXIT.negative : EXIT.done;
}

/**
 * Changes the membership and waits for completion. Exits with 1 if that takes longer than `waitMs`; the change then
 * continues in the background.
 */
export async function memberChange(
  context: Context,
  change: MemberChange,
  { force, waitMs }: ChangeOptions,
): Promise<ExitCode> {
  const client = await clientOf(context);
  if (change.type === 'move-leader') {
    if (waitMs > 0) return memberMoveLeader(context, client, change, waitMs);
    // Find a responsive replica first, because the request spends its whole timeout on the first one it tries.
    await client.list();
  }
  const initialReport = await client.request({ change, plan: false, force });
  if (waitMs === 0) {
    const lines = [initialReport.message, ...layoutWarningLines(initialReport.layout)];
    await context.out.result(initialReport, lines.join('\n'));
    return EXIT.done;
  }
  const stop = new StopHandler(context.stop);
  try {
    const report = await waitUntilDone(context, client, { change, initialReport, waitMs, stop });
    if (report === null) return stop.receivedSignal === null ? EXIT.negative : stop.exitCode;
    const { message, steps } = initialReport;
    // The cluster's message is 'chosen' only if a change was committed to the log. A removal with no steps and another
    // message named a non-member: the replica was removed earlier, or the id is a typo.
    const wasNotMember = change.type === 'remove' && steps.length === 0 && message !== 'chosen';
    const done = wasNotMember ? `${message}: nothing was changed` : doneText(change, report);
    const text = [done, ...aftermathLines(change, report)].join('\n');
    await context.out.result({ ...report, message, steps }, text);
    return EXIT.done;
  } finally {
    stop.dispose();
  }
}

/**
 * Leadership transfer. Exits with 1 if a different replica ends up as leader; nothing continues in the background in
 * that case.
 */
async function memberMoveLeader(
  { out, stop }: Context,
  client: MembersClient,
  change: MemberChange & { readonly type: 'move-leader' },
  waitMs: number,
): Promise<ExitCode> {
  const deadlineMs = performance.now() + waitMs;
  const mayRetry = (): boolean => performance.now() < deadlineMs && stop?.aborted !== true;
  const { hasMoved, report } = await moveLeader(client, change, mayRetry);
  if (hasMoved) {
    await out.result(report, [doneText(change, report), ...aftermathLines(change, report)].join('\n'));
    return EXIT.done;
  }
  // Replica id 0 means that the user let the cluster choose the new leader.
  const successor =
    change.replicaId === 0 ? 'no other replica took' : `replica ${change.replicaId} did not take`;
  out.log(
    `kvctl: ${successor} over leadership, and replica ${report.leader} is the leader; the transfer has ended`,
  );
  return EXIT.negative;
}

interface PendingChange {
  readonly change: MemberChange;
  readonly initialReport: MembersReport;
  readonly waitMs: number;
  readonly stop: StopHandler;
}

/** Polls and shows progress until the change is complete. Returns the final report, or null on timeout or Ctrl-C. */
export async function waitUntilDone(
  context: Context,
  client: MembersClient,
  { change, initialReport, waitMs, stop }: PendingChange,
): Promise<MembersReport | null> {
  const deadlineMs = performance.now() + waitMs;
  const progressView = new MembersProgress(context.out);
  const nextReport = async (progress: ChangeProgress): Promise<MembersReport | null> => {
    progressView.show(progress);
    if (!stop.signal.aborted && performance.now() <= deadlineMs) {
      await sleep(POLL_MS, undefined, { signal: stop.signal }).catch(() => undefined);
      return client.list();
    }
    progressView.end();
    context.out.log(
      `kvctl: not done yet (${progress.stage}); the change continues, and kvctl member list shows its progress`,
    );
    return null;
  };
  try {
    const wait = { change, leaderBefore: initialReport.leader, nextReport };
    const { isDone, report } = await waitForChange(initialReport, wait);
    return isDone ? report : null;
  } finally {
    progressView.end();
  }
}

async function clientOf(context: Context): Promise<MembersClient> {
  await context.failIfNoListener();
  await checkSingleCluster(context);
  const { endpoints, timeoutMs, tls } = context;
  return new MembersClient(endpoints, timeoutMs, tls);
}
