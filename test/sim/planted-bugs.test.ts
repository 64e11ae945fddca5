/**
 * Tests that the simulator finds bugs. Each planted bug replaces some product code and must be found within two
 * thousand seeds. For each bug, one line of output reports how many seeds and how much CPU time that took, and which
 * rule was violated.
 */
import { PLANTED_BUGS } from '@kvd/sim';
import t from 'tap';
import { mustBeFound } from './support/hunt.js';

/** Bugs that must be among the planted ones. */
const NEEDED: readonly (readonly [string, string])[] = [
  ['answer before the sync', 'answer-before-sync'],
  ['forget the promise at restart', 'forgotten-promise'],
  ['a quorum too small by one, of an odd size', 'small-quorum-odd'],
  ['a quorum too small by one, of an even size', 'small-quorum-even'],
  ["take the lowest ballot's value", 'lowest-ballot'],
  ['no no-op in a gap', 'no-noop'],
  ['trust chosenThrough of another ballot', 'foreign-chosen-through'],
  ['reuse a ballot after a crash', 'reused-ballot'],
  ["count a wiped replica's vote", 'wiped-vote'],
  ['count a vote twice', 'double-vote'],
  ['read without the quorum round', 'read-without-round'],
  ['read before the own-ballot slot', 'read-before-own-slot'],
  ['no de-duplication', 'no-deduplication'],
  ['de-duplication table left out of snapshots', 'snapshot-without-results'],
  ['skip a slot at snapshot install', 'skipped-slot'],
  ['cut the log too far', 'long-cut'],
  ['flush state without appliedThrough', 'flush-without-mark'],
  ['apply depends on local time', 'local-time'],
  ["a lease expires on the leader's wall clock", 'wall-clock-leases'],
  ['apply does not look again at expire-leases', 'expire-unseen'],
  ['watch loses events at the change-over from history to live', 'watch-changeover'],
  ['watch doubles events after a resume', 'watch-doubles'],
  ['compaction removes a version that can still be read', 'long-compaction'],
  ['history goes with that of programs', 'all-go-with-programs'],
  ['half an answer where only some keys have a history', 'half-an-answer'],
  ['history left out of snapshots', 'snapshot-without-history'],
  ['leases left out of snapshots', 'snapshot-without-leases'],
  ['numbers of journals and queues left out of snapshots', 'snapshot-without-numbers'],
  ['result of a transaction not kept for the retry', 'txn-not-kept'],
  ['outcome does not fence', 'outcome-without-fence'],
  ['a transaction applied in part', 'partial-txn'],
  ['a configuration in force at once instead of alpha later', 'in-force-at-once'],
  ['a quorum of the old configuration only', 'old-quorum'],
  ['members that moved are looked for in the log only', 'lost-addresses'],
  ['re-admission before catch-up', 'early-readmission'],
  ['votes of the old incarnation still counted', 'old-incarnation-counts'],
  ['a removed replica that still votes', 'removed-votes'],
  ['a witness that forgets values: cuts its log too far', 'witness-cuts-too-far'],
  ['a witness that forgets values: skips too far', 'witness-skips-too-far'],
  ['a witness that skips to where somebody took a snapshot', 'witness-skips-installed'],
  ['a snapshot of what its log has not on disk', 'snapshot-ahead-of-log'],
  ['a leader that does not ask the voters of a new configuration', 'unasked-voters'],
  ['a directory that was rolled back goes unnoticed', 'marker-blind'],
  ['a replica that is no voter probes', 'stranger-probes'],
  ['a promise counts when its first page is in', 'first-page-is-all'],
  ['the hashes of states are never compared', 'digest-never-speaks'],
  ['configurations left out of snapshots', 'snapshot-forgets-members'],
  ['configurations lost with a cut', 'cut-forgets-members'],
  ['a command enters the log that a member cannot apply', 'levels-ignored'],
  ['a compare of a range that sees one key', 'range-compared-in-part'],
  ['two clients choose the same lease', 'lease-taken-over'],
  ['a journal gives a number twice', 'number-given-twice'],
  ['a job given to two', 'job-given-twice'],
  ['a job forgotten', 'job-forgotten'],
  ['a priority turned round', 'priority-turned-round'],
  ['a limit exceeded', 'limit-exceeded'],
  ["a schedule's time missed", 'schedule-missed'],
  ['an attempt that never started counts', 'unstarted-attempt-counted'],
  ['the neighbours of a crashing job are blamed', 'neighbour-blamed'],
  ['a reused id inherits the keys of the old job', 'job-inherits-keys'],
  ['deleted keys still count against a quota', 'quota-never-freed'],
  ['a quota checked for one write of a transaction', 'quota-of-first-write'],
  ['usage of quotas left out of snapshots', 'snapshot-without-usage'],
  ['a follower answers before it has applied', 'answer-before-apply'],
  ["a watch from now on goes by the replica's own state", 'now-of-its-own'],
  ['a client takes a lost attempt for one that did nothing', 'lost-is-not-done'],
  ['a client lets results be forgotten too early', 'forgets-too-early'],
  ['a proof of freshness counts from its arrival', 'staleness-bound-exceeded'],
  ['a deposed leader proves freshness', 'freshness-without-round'],
  ['a client reads an older revision than it has seen', 'read-goes-back'],
  ['a client does not read its own writes', 'floor-ignores-writes'],
  ['an erased value returns through a snapshot', 'erased-value-in-snapshot'],
  ['a purge cuts the log too far', 'purge-cuts-too-far'],
  ['a key is returned after it has expired', 'expired-key-returned'],
  ['a disk that waits is taken for a damaged one', 'silence-is-damage'],
  ['room of the write-ahead file is used again too early', 'room-reused-early'],
  ['reads of the log do not see the write-ahead file', 'reads-miss-the-file'],
  ['a log is verified without its write-ahead file', 'file-left-out'],
  ['the write-ahead file closes the way back', 'file-before-level'],
  ['a write of an earlier round is taken for a new one', 'earlier-round-replayed'],
  ['room that is ready makes a full disk writable', 'file-hides-full-disk'],
];

t.test('every required bug is among the planted bugs', async (t) => {
  const names = new Set(PLANTED_BUGS.map(({ name }) => name));
  t.equal(names.size, PLANTED_BUGS.length, 'names are unique');
  for (const [what, name] of NEEDED) t.ok(names.has(name), what);
});

for (const bug of PLANTED_BUGS) mustBeFound(t, bug);
