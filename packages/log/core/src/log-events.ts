/**
 * The name of every event that the replicated log or its host logs. Operators filter and alert on these names, so a
 * released one never changes. docs/reference/LOG-EVENTS.md is generated from the docstrings below, and
 * test/docs/reference.quick.test.ts compares their levels and fields with the calls that log each event.
 */
export type LogEvent =
  /**
   * `--listen` differs from the stored address that peers and clients connect to. If the replica has moved, add
   * `--advertise`.
   * @levels warn
   * @fields address, reason
   */
  | 'address-kept'
  /**
   * A bug in kvd makes a committed command fail, and the replica is stuck on it. Follow
   * docs/guide/BACKUP.md, "A command cannot be applied".
   * @levels error
   * @fields slot, index, type, error, command, message, stack, help
   */
  | 'apply-failed'
  /**
   * An auxiliary message from replica `from`, such as statistics for the console, could not be processed and was
   * ignored. Replication is not affected.
   * @levels warn
   * @fields from, topic, reason
   */
  | 'bad-message'
  /**
   * The replica has found the cluster to join. If it is new, add it with `kvctl member add`.
   * @levels info
   * @fields clusterId, ready, members
   */
  | 'cluster-found'
  /**
   * The replica has learned the current list of members, at startup or after a change.
   * @levels info
   * @fields members
   */
  | 'configuration'
  /**
   * The port has reached its limit of `connections`. `refused` is the total so far. Look for a client that leaks
   * connections. See docs/reference/LIMITS.md, "Connections and requests".
   * @levels warn
   * @fields refused, connections
   */
  | 'connections-refused'
  /**
   * The replica has initialized a new data directory. If you expected it to have data, check `--data` and the mount.
   * @levels info
   * @fields replicaId, incarnation
   */
  | 'directory-formatted'
  /**
   * Other users of the machine can read the data, and kvd cannot change the permissions. Correct the owner or the mount.
   * @levels warn
   * @fields reason
   */
  | 'directory-open'
  /**
   * The startup check found damaged data, which was quarantined or is being rebuilt. Examine the disk.
   * @levels warn
   * @fields what
   */
  | 'directory-set-aside'
  /**
   * The disk responds again, and the startup continues.
   * @levels info
   * @fields waitedMs
   */
  | 'disk-answers'
  /**
   * During startup, the disk does not respond. The replica waits and changes nothing. Check the disk or the mount.
   * @levels warn
   * @fields reason, waitedMs
   */
  | 'disk-waits'
  /**
   * With `--insecure`, the replica listens beyond loopback without full protection by TLS and authentication. See
   * docs/guide/SECURITY.md, "Protected mode".
   * @levels warn
   * @fields host, port, reason
   */
  | 'exposed'
  /**
   * The limit on open files allows only this many connections per port. Raise `ulimit -n` if you need more. See
   * docs/guide/SIZING.md.
   * @levels warn
   * @fields connections
   */
  | 'few-open-files'
  /**
   * The replica shuts down because it cannot continue. Read `reason`, and look up the exit code. See
   * docs/reference/OPTIONS.md, "Exit codes".
   * @levels error
   * @fields reason, exitCode
   */
  | 'giving-up'
  /**
   * The `hash()` of a machine has thrown, or has returned something invalid. This replica's state is not compared.
   * @levels error
   * @fields error
   */
  | 'hash-failed'
  /**
   * A bug in kvd caused an uncaught exception, and the process exits with code 70. Restart it and report the bug. The
   * stack trace is logged at the `debug` level.
   * @levels fatal, debug
   * @fields reason, stack
   */
  | 'internal-error'
  /**
   * An address in `--join` did not answer. The replica continues with the members that it already knows.
   * @levels info
   * @fields address, reason
   */
  | 'join-unanswered'
  /**
   * The replica at this address did not report a cluster, and will be asked again. If this persists, check the address,
   * the firewall and the TLS settings.
   * @levels warn
   * @fields address, reason
   */
  | 'join-waits'
  /**
   * The replica asks the addresses in `--join` about their cluster.
   * @levels info
   * @fields asked
   */
  | 'joining'
  /**
   * The leader has changed. `leader` is its id, or 0 if none is known, and `leading` is true on the leader itself. If
   * this is frequent, see docs/guide/DEPLOY.md, "Timing".
   * @levels info
   * @fields leader, leading, ballot
   */
  | 'leader'
  /**
   * A task of `whileLeader()` has thrown. It is started again in a second, if this replica still leads.
   * @levels error
   * @fields error
   */
  | 'leader-task-failed'
  /**
   * The leader transfers leadership on request, or before a slow snapshot of `kvd/log`. If `to` is 0, it picks the successor itself.
   * @levels info
   * @fields to, by
   */
  | 'leader-hand-over'
  /**
   * Replica `to` did not take over, and the transfer is retried. If this repeats, check that replica.
   * @levels warn
   * @fields to, leader
   */
  | 'leader-hand-over-failed'
  /**
   * `move-leader` has made this replica the leader, although it is not at the first preferred site. It does not give
   * leadership back.
   * @levels info
   * @fields site
   */
  | 'leader-pinned'
  /**
   * The leader transfers leadership to replica `to`, because its site is preferred.
   * @levels info
   * @fields to, site
   */
  | 'leader-preferred'
  /**
   * The leader preference applies again.
   * @levels info
   * @fields reason
   */
  | 'leader-unpinned'
  /**
   * A write to the log failed, so the replica stops voting. If the disk is full or file descriptors have run out, it
   * retries. After any other error it exits with code 4.
   * @levels error
   * @fields error
   */
  | 'log-failed'
  /**
   * This many lines were dropped because stderr could not be written. The replica kept running. Check the log
   * collector.
   * @levels warn
   * @fields lines
   */
  | 'log-lines-dropped'
  /**
   * The disk is full. The replica tries again after `waitMs`. Free some space.
   * @levels warn
   * @fields attempt, waitMs
   */
  | 'log-out-of-space'
  /**
   * The replica could not read log entries that another replica asked for. Examine the disk.
   * @levels error
   * @fields error
   */
  | 'log-read-failed'
  /**
   * The replica has reopened its log after a failed write.
   * @levels warn
   * @fields marker
   */
  | 'log-recovered'
  /**
   * A write to the log has succeeded after the disk was full.
   * @levels info
   * @fields attempts
   */
  | 'log-works-again'
  /**
   * An automatic change, such as the promotion of a learner, is being postponed. `reason` says what it is waiting for.
   * @levels warn
   * @fields member, reason
   */
  | 'member-waits'
  /**
   * The leader has proposed a membership change.
   * @levels info
   * @fields slot, what, by, members
   */
  | 'members-change'
  /**
   * The latest membership is in effect, and a quorum of its members has stored the log up to that point.
   * @levels info
   * @fields slot
   */
  | 'members-change-done'
  /**
   * The proposed change was not committed, because leadership changed first. A requested change is retried.
   * @levels info
   * @fields slot
   */
  | 'members-change-overtaken'
  /**
   * A change in a cluster with witnesses is not safe yet. If `passes` is true, the obstacle is temporary; otherwise the
   * change is refused.
   * @levels debug
   * @fields what, reason, passes
   */
  | 'members-change-waits'
  /**
   * The proposed change was committed.
   * @levels info
   * @fields slot
   */
  | 'members-changed'
  /**
   * The replica could not write a small file that records a condition, such as damage or a repair. Check the free space
   * and permissions of the data directory.
   * @levels warn
   * @fields reason
   */
  | 'not-noted'
  /**
   * Another running process is already a member with this replica's id. Give each replica its own `--id`.
   * @levels warn
   * @fields id, address, incarnation, connected, role, reason
   */
  | 'number-in-use'
  /**
   * The replica's host name resolves to a loopback address, which other machines cannot reach. Give `--listen` an IP
   * address. See docs/guide/DEPLOY.md, "Addresses".
   * @levels warn
   * @fields reason
   */
  | 'only-local'
  /**
   * More than 95% of the allowed file descriptors are in use. Raise `ulimit -n`.
   * @levels warn
   * @fields open, max, reason
   */
  | 'open-files-run-out'
  /**
   * `--alpha` or `--accept-quorum` was ignored, because it applies only when a cluster is founded. Remove the flag.
   * @levels warn
   * @fields option, given, reason
   */
  | 'option-ignored'
  /**
   * The machine does not have the listen address. The replica waits until it does, which is normal during boot.
   * Otherwise correct `--listen` or `--peers`.
   * @levels warn
   * @fields host, reason
   */
  | 'own-address-missing'
  /**
   * The host name of the listen address does not resolve, as is normal while a pod starts. The replica waits for it.
   * @levels warn
   * @fields host, reason
   */
  | 'own-name-unknown'
  /**
   * The other replica's address is not valid in a URL. Correct `--peers`, `--advertise` or `--dial`.
   * @levels error
   * @fields peer, reason
   */
  | 'peer-address-invalid'
  /**
   * An incoming connection failed with a WebSocket error.
   * @levels warn
   * @fields peer, remoteAddress, reason
   */
  | 'peer-broken'
  /**
   * The connection was closed, and the replica reconnects. This is expected when the other replica restarts.
   * @levels warn
   * @fields peer, address, reason
   */
  | 'peer-link-down'
  /**
   * The send queue is full, so messages are dropped and retransmitted later. The other replica, or the network link to
   * it, is too slow.
   * @levels warn
   * @fields peer, address, reason
   */
  | 'peer-link-full'
  /**
   * The connection to another replica is established.
   * @levels info
   * @fields peer, address, reason
   */
  | 'peer-link-up'
  /**
   * An outgoing message exceeded the size limit and was dropped. Report this as a bug.
   * @levels error
   * @fields peer, address, reason
   */
  | 'peer-message-too-large'
  /**
   * Processes with different data directories are connected under the same id. Stop the one that should not be running.
   * @levels warn
   * @fields peer, address, incarnation, others
   */
  | 'peer-other-incarnation'
  /**
   * This replica rejected a connection, for example from another cluster or without a valid certificate. Correct what
   * `reason` names.
   * @levels warn, error
   * @fields peer, address, remoteAddress, reason
   */
  | 'peer-refused'
  /**
   * The other replica rejected this replica's connection. Correct what `reason` names.
   * @levels error
   * @fields peer, address, reason
   */
  | 'peer-refused-us'
  /**
   * The other replica stopped responding, so the connection was closed. It may be frozen, or cut off by a network
   * partition.
   * @levels warn
   * @fields peer, address, remoteAddress, reason
   */
  | 'peer-silent'
  /**
   * Two processes run on copies of one data directory, and both are disconnected. Stop one of them, and never start a
   * replica on a copied directory.
   * @levels error
   * @fields peer, addresses, reason
   */
  | 'peer-twins'
  /**
   * A connection attempt failed, and will be retried. If the other replica is running, check its address, the firewall
   * and the certificates.
   * @levels warn
   * @fields peer, address, reason
   */
  | 'peer-unreachable'
  /**
   * A connection without TLS was rejected. Logged once per address. Make that client connect with `https://`.
   * @levels warn
   * @fields remoteAddress
   */
  | 'plain-refused'
  /**
   * This replica was removed from the cluster, and exits with code 6. Do not restart it.
   * @levels warn
   * @fields slot
   */
  | 'removed'
  /**
   * The replica has opened its data and starts to take part in the cluster.
   * @levels info
   * @fields replicaId, incarnation, chosenThrough
   */
  | 'replica-start'
  /**
   * A shutdown has begun. A leader transfers leadership first.
   * @levels info
   */
  | 'replica-stop'
  /**
   * The role has stopped and lost its in-memory state.
   * @levels warn
   * @fields role
   */
  | 'role-killed'
  /**
   * The role is running again.
   * @levels info
   * @fields role, chosenThrough
   */
  | 'role-restored'
  /**
   * Other replicas know of newer writes than this data directory holds, so it is an older copy, or a copy of it was in
   * use. The replica stops. Its next start quarantines the data and copies it from the others.
   * @levels error
   * @fields marker
   */
  | 'rolled-back'
  /**
   * The listening socket reported an operating system error. `reason` names it.
   * @levels error
   * @fields reason
   */
  | 'server-socket-failed'
  /**
   * A replica of `kvd/log` disconnected a client that sent a malformed message, stopped responding or did not read its responses.
   * `caller` is the name in its certificate, or its IP address.
   * @levels warn
   * @fields caller, reason
   */
  | 'log-client-cut'
  /**
   * A query or a guard in the option `clients` of `kvd/log` has thrown something other than a `Rejection` or a `KvdError`. Only that call has failed, and
   * its caller was not shown the exception. `callback` names the function.
   * @levels error
   * @fields callback, caller, reason, suppressed
   */
  | 'client-callback-failed'
  /**
   * After a membership change, the layout of sites is risky. For example, the cluster would not survive the loss of one
   * site. See docs/guide/SIZING.md, "Multiple sites".
   * @levels warn
   * @fields reason
   */
  | 'site-layout'
  /**
   * The leader's synced writes take `slowMs`, much longer than those of other replicas, so it transfers leadership to
   * replica `to`. Check its disk and CPU.
   * @levels warn
   * @fields slowMs, to
   */
  | 'slow-leader'
  /**
   * Receiving or installing a snapshot failed, and will be retried. If this repeats, check the network and the free
   * disk space. If `reason` mentions erased values, the replica asks other peers until one has applied the erasure.
   * @levels warn
   * @fields reason
   */
  | 'snapshot-aborted'
  /**
   * The snapshot has replaced this replica's state.
   * @levels info
   * @fields slot, stateHash
   */
  | 'snapshot-installed'
  /**
   * The replica could not read its state to send a snapshot. Unless `error` says that it is busy, examine the disk.
   * @levels error
   * @fields error
   */
  | 'snapshot-read-failed'
  /**
   * The replica is too far behind to catch up from the log, or needs to repair its state, and asks replica `from` for a
   * snapshot.
   * @levels info
   * @fields from, appliedThrough
   */
  | 'snapshot-wanted'
  /**
   * `kvd/log` could not store a snapshot, because `snapshot()` failed or the disk is full. It tries again after 5 s,
   * and then less and less often. It keeps its log until then.
   * @levels error
   * @fields error
   */
  | 'snapshot-write-failed'
  /**
   * The state failed or diverged, so the replica stops using it until it is reloaded or replaced. The preceding lines
   * and `reason` give the cause.
   * @levels error
   * @fields reason
   */
  | 'state-distrusted'
  /**
   * The states of two replicas differ, and this one serves nothing until a majority of the voters decides between them.
   * Start every voter, with the same program. If their disks are lost, or they have since copied a peer's state,
   * recover the cluster from the replica that you trust.
   * @levels error
   * @fields slot
   */
  | 'state-contested'
  /**
   * Chosen slots of this replica's log fail their checksum, or cannot be read. It goes on voting, and copies them from a
   * peer. Check the disk.
   * @levels warn
   * @fields slot, slots, reason
   */
  | 'log-damaged'
  /**
   * Damaged slots were replaced by a peer's copies.
   * @levels info
   * @fields slot, slots
   */
  | 'log-repaired'
  /**
   * A peer's copies of damaged slots could not be stored. The replica tries again.
   * @levels warn
   * @fields reason
   */
  | 'log-repair-failed'
  /**
   * In `kvd/log`, a snapshot or a file of the index of commands is damaged. The replica writes it again. Check the disk.
   * @levels warn
   * @fields reason
   */
  | 'file-damaged'
  /**
   * This replica cannot read the slots from `slot` through `throughSlot` any more, usually because they are damaged and no
   * member has a copy. All other history stays readable. `reason` says whether the state needs them. Take a backup.
   * @levels error
   * @fields slot, throughSlot, reason
   */
  | 'log-history-lost'
  /**
   * A peer's snapshot has skipped the slots from `slot` through `throughSlot`. The replica keeps its older history, and its
   * readers get an error for these slots.
   * @levels warn
   * @fields slot, throughSlot
   */
  | 'log-gap'
  /**
   * This replica's state differs from the majority's, or no majority agrees. The replica tries to replace its state
   * with a snapshot. See docs/guide/OPERATIONS.md, "Data corruption".
   * @levels error
   * @fields slot, what
   */
  | 'state-diverged'
  /**
   * Part of the state cannot be read, and no other replica can supply a copy. The replica keeps serving what is
   * readable. Examine the disk.
   * @levels error
   * @fields error
   */
  | 'state-read-failed'
  /**
   * The replica could not reopen its state after a failure. Check the disk and its free space.
   * @levels error
   * @fields error
   */
  | 'state-reload-failed'
  /**
   * The shutdown did not finish within five seconds, so the process exits anyway. No acknowledged write is lost.
   * @levels warn
   */
  | 'stop-cut-off'
  /**
   * The shutdown is complete.
   * @levels info
   * @fields exitCode
   */
  | 'stopped'
  /**
   * This runtime may not flush writes to the drive (Bun on macOS), so a power failure can lose acknowledged writes. Run
   * replicas with Node.js.
   * @levels warn
   * @fields reason
   */
  | 'sync-not-durable'
  /**
   * The command of a timer was applied several times, and `nextTimer()` still returns the same timer. It is repeated every
   * 5 s. Correct `apply()`, so that it clears what is due.
   * @levels warn
   * @fields atMs, replica
   */
  | 'timer-not-cleared'
  /**
   * Peers and clients will reject this replica's certificate, for example because it has expired or does not name the
   * replica's host. Issue a new one. See docs/guide/SECURITY.md, "TLS".
   * @levels warn
   * @fields reason
   */
  | 'tls-certificate-bad'
  /**
   * A connection was closed because its certificate is no longer trusted.
   * @levels warn
   * @fields remoteAddress, reason
   */
  | 'tls-connection-ended'
  /**
   * The replica has loaded a changed certificate revocation list.
   * @levels info
   */
  | 'tls-crl-renewed'
  /**
   * The TLS handshake of an incoming connection failed.
   * @levels debug
   * @fields remoteAddress, reason
   */
  | 'tls-failed'
  /**
   * Changed TLS files are unusable, so the replica keeps the previous ones. Correct the files before the next restart.
   * @levels error
   * @fields reason
   */
  | 'tls-files-refused'
  /**
   * The replica has loaded changed certificate files, without a restart.
   * @levels info
   * @fields certExpires, caExpires
   */
  | 'tls-files-renewed';
