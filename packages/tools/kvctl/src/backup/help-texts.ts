/** What --help says after the options of the commands for backups, archives and disaster recovery. */

export const SNAPSHOT_SAVE_HELP =
  'The file appears under its name only when it is complete, verified and synced, and only its owner ' +
  'can read it. If the cluster has no majority, add --consistency stale. The backup then contains ' +
  'whatever one replica has, which may not include the latest writes and erasures. A kvd/log cluster ' +
  'must have been opened with admin: true.';

export const SNAPSHOT_STATUS_HELP = [
  'Exits with 1 when the backup is damaged. The check detects accidental corruption, but not deliberate ' +
    'tampering. A compressed backup must be decompressed first, or piped in from gunzip.',
  [
    'Fields of -o json:',
    '  kind             why the check failed: damaged, no-backup or newer-format',
    '  missingErasures  how many erasures of --erasures the backup lacks',
  ].join('\n'),
  'For a backup of kvd/log, it has the fields of kvctl inspect in place of those about keys.',
].join('\n\n');

export const SNAPSHOT_RESTORE_HELP = [
  'A restore never overwrites anything. If it is interrupted, delete the directories that it created, ' +
    'and run it again. It prints the content hash, and in JSON also the stateHash that all new replicas ' +
    'report at first. A --revision-step must exceed the number of changes that were made after the ' +
    'backup, in the old cluster or in an earlier restore. Workflows need revisions below 3.9 trillion, ' +
    'and below 976 billion while a replica or worker of release 0.11.0 runs.',
  'With --erasures, the restore applies every listed erasure that the backup lacks, and prints the time ' +
    'of the last one in the list. Each keeps its time, author and reason, but may get another number. ' +
    'Values that were written after an erasure are kept. The data passes through --scratch, which needs ' +
    'space for one copy and is deleted at the end. A malformed list is refused before anything is ' +
    'written.',
  'You can restore a backup of a restored cluster. Each such restore skips a billion slots of the log, ' +
    'so a chain can have at most 68 restores. After that, move the keys with kvctl dump and kvctl load. ' +
    'Restoring the same backup repeatedly does not lengthen the chain.',
  'A backup of kvd/log becomes a cluster of one in --data, as with restoreLog(). If that is interrupted, ' +
    'run it again.',
].join('\n\n');

export const ARCHIVE_RUN_HELP = [
  'Archives the key-value store, or a kvd/log cluster whose replicas have admin: true. A log has no ' +
    'erasures, so --purge-within has no effect on it.',
  'With --keep, the archiver takes a base backup every quarter of the period, unless nothing has ' +
    'changed. Older data is deleted in steps, so a deleted value leaves a running archive within one and ' +
    'a half periods and a few minutes.',
  'Once a minute, the archiver looks for missing files, and rereads a part of the archive. It fetches what ' +
    'is damaged or missing from a replica, or else takes a new base backup. Its events for that are damaged, ' +
    'missing and repaired. When it is told to stop, it first saves what the cluster has acknowledged, or ' +
    'reports the event unsaved after ten seconds.',
  'While the archiver is stopped, the replicas keep at most one day or 1 GiB of log for it. At 500 ' +
    'small writes per second, 1 GiB lasts about three hours. That log may not be larger than the ' +
    'remaining free disk space, which must be 256 MiB or more. After an erasure, they keep it only until the archiver has been offline ' +
    'for 90 seconds, which is enough for a restart. For an archiver that is running but behind, they wait ' +
    'up to ten minutes.',
  'By default, the archiver begins to purge erased values within 30 seconds, or when it is started ' +
    'again. --purge-within is a deadline for the end of the purge. The archiver collects erasures during ' +
    'the first half of that period, which leaves the second half for the work and for retries. The names ' +
    'of erased keys, and the times and sizes of their writes, stay in the archive. A purge deletes ' +
    'damaged files and log that cannot be replayed, because it cannot remove the erased values from them.',
  [
    'Events of a purge:',
    '  erasure         a purge is outstanding',
    '  purged          the purge is done',
    '  nothing-erased  the erase command was rejected, so no purge is needed',
    '  trouble         reports each deletion of data that could not be redacted',
  ].join('\n'),
].join('\n\n');

export const ARCHIVE_STATUS_HELP = [
  'Exits with 1 when a file is damaged, the archive has a gap, or nothing can be restored.',
  'Verifies the newest 128 MiB, and also shows the damage that the archiver has found. unreadFiles counts ' +
    'the other files, which kvctl archive check reads.',
  [
    'Fields of -o json about erasures:',
    '  purgeOutstanding         the files may still contain erased values',
    '  purgedThrough            the last erasure that has been purged',
    '  redactedThroughRevision  the points up to this revision precede a purge',
  ].join('\n'),
].join('\n\n');

export const ARCHIVE_RESTORE_HELP = [
  "Reports when the last restored change was made. --at finds the right point even if a machine's clock " +
    'was wrong for a while. If a time is ambiguous, the command lists the candidates for --revision.',
  'A point before a purge has no sessions and no idempotency keys, because their stored results may ' +
    'contain erased values. The JSON output says so in archive.omitted. While a purge is outstanding, the ' +
    'restore omits the erased values by itself. It asks for --erasures if the log between the point and ' +
    'the erasure is damaged, and warns if that log is missing.',
  'Without --at and --revision, the restore fails if the end of the archive is damaged or missing, and ' +
    'names the last revision that it can restore.',
  'If the archive contains a command that cannot be applied, the restore stops with ' +
    'KVCTL_ARCHIVE_APPLY_FAILED. It names the last revision before the failing slot, which you can pass ' +
    'to --revision.',
].join('\n\n');

export const INSPECT_HELP = [
  'Reads and verifies everything, and changes nothing. A replica must be stopped, but an archiver may run. ' +
    'Exits with 1 when ' +
    'anything is damaged, after showing what is still readable. -o json has the fields of inspectLog().',
  '--entries prints the index, the time, the version and the command, which is shown as JSON. Bytes ' +
    'appear as {"base64":"…"}, and numbers that JSON lacks as {"number":"…"}. Damaged commands are left ' +
    'out, and named on stderr.',
].join('\n\n');

export const RECOVER_PLAN_HELP = [
  'Exits with 1 when an acknowledged write may be lost. The JSON output has all details. The plan shows ' +
    'keys, but never values. It works on copies in --scratch, which need as much space as the originals, ' +
    'or three times as much for a corrupted state.',
  'Recovery applies the writes that a survivor has, whether or not the old cluster had committed them. ' +
    'A write for which a client got a timeout or an unknown outcome may therefore be present in the new ' +
    'cluster.',
  'For directories of kvd/log, the plan leaves out those that cannot be recovered, and selects the one ' +
    'with the highest ballot, and among those the highest index. It exits with 1 unless that replica was the only voter.',
  [
    'Labels:',
    '  chosen             The old cluster had committed the write.',
    '  may-be-chosen      It may have committed the write.',
    '  not-chosen         It had not committed the write.',
    '  nothing-here       No survivor has this slot.',
    '  POSSIBLE           The lost replicas may have committed another value in',
    '                     this slot.',
    '  NOT KEPT           The write is left out, because it follows something that',
    '                     is missing and may depend on it.',
    '  NOT APPLIED        The same as NOT KEPT.',
    '  MAY BE LOST        Acknowledged writes after the named revision may be',
    '                     missing.',
    '  LOST               The data was acknowledged, but cannot be read from any',
    '                     directory.',
    '  DAMAGED            This log counts as lost, but its readable parts are used.',
    '  SALVAGED           The only remaining state is corrupted, and its readable',
    '                     keys are kept.',
    '  CANNOT BE APPLIED  The command fails, and has to be skipped.',
  ].join('\n'),
].join('\n\n');

export const RECOVER_APPLY_HELP = [
  '--skip 17:2 skips the third command of slot 17. --skip 17:clock keeps the commands of the slot, but ' +
    'does not advance the cluster time there. The plan suggests this if the slot fails even without its ' +
    'commands. If the plan lists no failing command, all commands succeed on this machine. You can then ' +
    'keep them all by omitting --skip and --accept-loss, or skip one anyway.',
  'The leader proposes the commands tend-queues, expire-leases and expire-keys because of stored data, ' +
    'such as a schedule. Recovery tries those that are due. If one fails, it creates nothing, and names ' +
    'the schedules, queues or keys that are involved. Run it again with --delete-key.',
  'Recovery replays erasures like other commands. A survivor that was behind or a salvaged state may ' +
    'lack some, so pass your saved list to --erasures.',
  'For kvd/log, it copies the selected directory to --data, and makes the copy a cluster of one, as ' +
    'recoverLog() does. That needs space for two copies.',
].join('\n\n');
