// The only skips that CI accepts. Any other skip means that a tool is missing or broken, and fails the run.
import { existsSync } from 'node:fs';

const isRoot = process.getuid?.() === 0;

/** `reason` matches what the test reports. An entry with `when` applies only on such machines. */
const ALLOWED_SKIPS = [
  // The examples with etcd's Go and Java clients download and build for minutes.
  { file: 'test/docs/languages.nightly.test.ts', reason: /^only test:all runs it$/ },
  // Only root can mount a file system, and many containers have no loop devices.
  {
    file: 'test/durability/power-cut.test.ts',
    reason: /root/,
    when: !isRoot || !existsSync('/dev/loop-control'),
  },
  { file: 'test/durability/full-disk.test.ts', reason: /root/, when: !isRoot },
  { file: 'test/membership/witness-disk.nightly.test.ts', reason: /root/, when: !isRoot },
  { file: 'test/drills/drills.test.ts', reason: /root/, when: !isRoot },
];

export function isAllowedSkip(file, reason) {
  return ALLOWED_SKIPS.some((each) => each.file === file && each.reason.test(reason) && (each.when ?? true));
}
