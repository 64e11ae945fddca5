/** Inflicts faults on a cluster of real processes under load, and judges what clients saw. */
export { DRILLS } from './catalogue.js';
export { Templates } from './cluster/templates.js';
export type { Drill } from './drill.js';
export { LiveProgress } from './report/live-progress.js';
export { reportPage } from './report/report-html.js';
export { resultText, summaryText } from './report/report-text.js';
export { type DrillResult, type DrillSetting, resultLine } from './report/result.js';
export { runDrill } from './run-drill.js';
