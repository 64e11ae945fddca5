// npm run bench: builds what is out of date, then runs a benchmark of packages/benchmarks.
import { setupOrExit } from './setup.mjs';

await setupOrExit();
await import('../packages/benchmarks/dist/main.js');
