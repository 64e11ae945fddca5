/**
 * Drills (fault-injection tests): inject faults into a cluster of real processes under load, and check the history that
 * the clients observed.
 */
import type { Drill } from './drill.js';
import { CLOCK_DRILLS } from './catalog/clocks.js';
import { DISK_DRILLS } from './catalog/disks.js';
import { NETWORK_DRILLS } from './catalog/links.js';
import { MEMBERSHIP_DRILLS } from './catalog/members.js';
import { PROCESS_DRILLS } from './catalog/processes.js';
import { APPLICATION_DRILLS } from './catalog/applications.js';
import { CHAOS_DRILLS } from './catalog/proposers.js';
import { SITE_DRILLS } from './catalog/sites.js';

export { Templates } from './cluster/templates.js';
export type { Drill } from './drill.js';
export { LiveProgress } from './report/live-progress.js';
export { reportPage } from './report/report-html.js';
export { resultText, summaryText } from './report/report-text.js';
export { type DrillResult, type DrillSettings, resultLine } from './report/result.js';
export { runDrill } from './run-drill.js';

/** All drills, in the order in which they are listed and run. */
export const DRILLS: readonly Drill[] = [
  PROCESS_DRILLS,
  NETWORK_DRILLS,
  SITE_DRILLS,
  DISK_DRILLS,
  MEMBERSHIP_DRILLS,
  CHAOS_DRILLS,
  CLOCK_DRILLS,
  APPLICATION_DRILLS,
]
  .flat()
  .map((drill) => ({ replicas: 5, replicasMin: 3, ...drill }));
