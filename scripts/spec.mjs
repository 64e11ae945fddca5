// npm run spec: builds what is out of date, then checks the TLA+ specification (SPECIFICATION.md).
import { setupOrExit } from './setup.mjs';

await setupOrExit();
// An exit also ends the running model checkers.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));
const { main } = await import('../packages/verify/sim/dist/spec/main.js');
process.exitCode = await main(process.argv.slice(2));
