// npm run bench: builds what is out of date, then runs a benchmark of packages/verify/benchmarks.
import { setupOrExit } from './setup.mjs';

await setupOrExit();
await import('../packages/verify/benchmarks/dist/main.js');
