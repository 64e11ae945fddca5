// Bundles kvd and kvctl into bin/dist, and the console into packages/console/page. bin/launch.cjs decides when the
// bundle is used.
import { bundleConsole } from './lib/bundle-console.mjs';
import { bundlePrograms } from './lib/bundle-programs.mjs';
import { writeVersion } from './lib/version.mjs';

await bundlePrograms({
  programs: {
    kvd: 'packages/kvd/dist/main.js',
    kvctl: 'packages/kvctl/dist/main.js',
    'kvd-embedded': 'packages/kvd/dist/embed/main.js',
    'verify-main': 'packages/directory/dist/verify/verify-main.js',
    'password-thread': 'packages/kvd/dist/auth/password-thread.js',
    'end-orphans': 'packages/kvctl/dist/program/end-orphans.js',
  },
});
await bundleConsole();
writeVersion();
