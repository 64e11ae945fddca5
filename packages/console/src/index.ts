/** The console components that the playground reuses. The console's own entry point is main.tsx. */
export { HelpBubble } from './parts/help.js';
export { ThemeButton } from './parts/theme.js';
export { SequenceDiagram } from './protocol/sequence-diagram.js';
export { PlayerButtons } from './protocol/player.js';
export type { Step } from './protocol/step.js';
export { readTrace, type Trace } from './protocol/trace.js';
export { TraceView } from './protocol/trace-view.js';
export { DisksView } from './scenarios/moment-view.js';
export type { Moment } from './scenarios/lesson.js';
