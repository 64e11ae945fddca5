/** The console components that the playground reuses. The console's own entry point is main.tsx. */
export { Tooltip } from './ui/tooltip.js';
export { ThemeButton } from './ui/theme.js';
export { SequenceDiagram } from './protocol/sequence-diagram.js';
export { PlayerButtons } from './protocol/player.js';
export type { Step } from './protocol/step.js';
export { readTrace, type Trace } from './protocol/trace.js';
export { TraceView } from './protocol/trace-view.js';
export { DisksView, STATE_LABELS } from './learn/moment-view.js';

export type { Moment } from './learn/lesson.js';
