/**
 * Drills (fault-injection tests): inject faults into a cluster of real processes under load, and check the history that
 * the clients observed.
 */
import type { Drill } from './drill.js';
import { CLOCKS } from './catalog/clocks.js';
import { DISKS } from './catalog/disks.js';
import { LINKS } from './catalog/links.js';
import { MEMBERS } from './catalog/members.js';
import { PROCESSES } from './catalog/processes.js';
import { PROGRAMS } from './catalog/applications.js';
import { PROPOSERS } from './catalog/proposers.js';

export { Templates } from './cluster/templates.js';
export type { Drill } from './drill.js';
export { LiveProgress } from './report/live-progress.js';
export { reportPage } from './report/report-html.js';
export { resultText, summaryText } from './report/report-text.js';
export { type DrillResult, type DrillSetting, resultLine } from './report/result.js';
export { runDrill } from './run-drill.js';

/** All drills, in the order in which they are listed and run. */
export const DRILLS: readonly Drill[] = [PROCESSES, LINKS, DISKS, MEMBERS, PROPOSERS, CLOCKS, PROGRAMS]
  .flat()
  .map((drill) => ({ replicas: 5, replicasMin: 3, ...drill }));
