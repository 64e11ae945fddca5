// Bundles kvd and kvctl into bin/dist, and the console into packages/tools/console/page. bin/launch.cjs decides when the
// bundle is used.
import { bundleConsole } from './lib/bundle-console.mjs';
import { bundlePrograms, CHECKOUT_PROGRAMS } from './lib/bundle-programs.mjs';
import { writeVersion } from './lib/version.mjs';

await bundlePrograms({ programs: CHECKOUT_PROGRAMS });
await bundleConsole();
writeVersion();
