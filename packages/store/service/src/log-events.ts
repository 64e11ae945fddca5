/** The events that kvd logs: those of the replicated log (log-events.ts in @kvd/log-core has the rules), and its own. */
import type * as log from '@kvd/log-core';

export type Trace = log.Trace<LogEvent>;

export type LogEvent =
  | log.LogEvent
  /**
   * Someone with access to the data directory ran `kvctl auth recover`. `refused` is empty if it succeeded. Confirm
   * that this was intended.
   * @levels warn
   * @fields refused
   */
  | 'admin-token-recovered'
  /**
   * Fault injection stops a role for `downMs`, or until it is restored if that is null.
   * @levels info
   * @fields role, downMs
   */
  | 'chaos-kill'
  /**
   * Fault injection restarts a role.
   * @levels info
   * @fields role
   */
  | 'chaos-restore'
  /**
   * The fault injection settings were changed.
   * @levels info
   * @fields failRate, intervalMs, downMs, roles
   */
  | 'chaos-set'
  /**
   * A client's connection failed with a WebSocket error, such as an oversized message.
   * @levels warn
   * @fields client, remoteAddress, reason
   */
  | 'client-broken'
  /**
   * A client's WebSocket connection has ended.
   * @levels debug
   * @fields client, remoteAddress, reason
   */
  | 'client-closed'
  /**
   * The replica disconnected a client that stopped responding or did not read its responses. Check whether that program
   * is blocked.
   * @levels warn
   * @fields client, remoteAddress, reason
   */
  | 'client-cut'
  /**
   * The replica rejected a WebSocket connection, because it is stopping, has too many connections, or found the error
   * in `reason`.
   * @levels warn
   * @fields client, remoteAddress, reason, connections, connectionsMax
   */
  | 'client-refused'
  /**
   * The etcd API accepts connections. `address` is the advertised address.
   * @levels info
   * @fields host, port, address
   */
  | 'etcd-listening'
  /**
   * A request to the JSON gateway of the etcd API ended with an internal error. Report it with `stack`.
   * @levels error
   * @fields reason, stack
   */
  | 'etcd-request-failed'
  /**
   * At the `debug` level, an HTTP request ended with an ordinary error. At the `error` level, the error was unexpected:
   * report it with `stack`.
   * @levels debug, error
   * @fields method, reason, stack
   */
  | 'http-request-failed'
  /**
   * kvd is a global npm package, which `npm update --global` would replace with an unrelated one. Install it in its own
   * directory. See docs/guide/INSTALL.md, "Installing on a server".
   * @levels warn
   * @fields directory, reason
   */
  | 'installed-globally'
  /**
   * The replica has deleted the directory `kept-log`, in which an earlier release had kept the log for an offline
   * archiver. If the archive had not caught up, run `kvctl archive status` to check for a gap.
   * @levels info
   * @fields reason
   */
  | 'log-kept-no-more'
  /**
   * The replica postpones a purge, because another replica is catching up and still needs its log. The purge continues
   * by itself.
   * @levels info
   * @fields erasure, reason
   */
  | 'purge-delayed'
  /**
   * The replica could not rewrite its files after an erasure, for example because the disk is full. It tries again
   * every five seconds.
   * @levels warn
   * @fields erasure, reason
   */
  | 'purge-failed'
  /**
   * The replica's files no longer contain what this erasure and all earlier ones have erased. The directories in
   * `quarantined` still may: delete them. See docs/guide/PERSONAL-DATA.md.
   * @levels info
   * @fields erasure, quarantined
   */
  | 'purged'
  /**
   * A client read or watched these keys or ranges. Logged only with `--log-reads`.
   * @levels info
   * @fields by, remoteAddress, keys
   */
  | 'read'
  /**
   * A request was rejected, usually for a missing or invalid token or insufficient permissions. The fields depend on
   * the protocol.
   * @levels warn
   * @fields by, client, remoteAddress, method, url, reason, suppressed
   */
  | 'request-refused'
  /**
   * A token, a role or the authentication setting was changed. `what` is the operation, and `rights` holds the
   * permissions. `given` is true for a grant and false for a revocation.
   * @levels info
   * @fields what, name, role, given, rights, by
   */
  | 'rights-changed'
  /**
   * The leader's runtime does not know the time zone of a scheduled job, so the schedule cannot advance. Update
   * Node.js, or change the time zone.
   * @levels warn
   * @fields queue, schedule, timeZone
   */
  | 'schedule-time-zone-unknown'
  /**
   * The process received SIGTERM or SIGINT. The first signal starts a graceful shutdown, and a second one ends the
   * process at once.
   * @levels info
   * @fields signal
   */
  | 'signal'
  /**
   * The background check of all keys and values after startup found no damage.
   * @levels info
   */
  | 'state-scrubbed'
  /**
   * Too many connections were unauthenticated or belonged to one token, so the oldest were closed to make room.
   * @levels warn
   * @fields connections, suppressed
   */
  | 'strangers-cut'
  /**
   * The daily check of the database files found no damage.
   * @levels info
   */
  | 'tables-checked'
  /**
   * The daily check could not be completed, for a reason other than damage. It runs again in about a day.
   * @levels warn
   * @fields reason
   */
  | 'tables-not-checked'
  /**
   * Some revisions were not dispatched to watches as they were applied. The watches catch up from the history, so no
   * action is needed.
   * @levels warn
   * @fields live, revision
   */
  | 'watch-gap'
  /**
   * A client did not read its events, so its watches were ended with `KVD_WATCH_TOO_SLOW`.
   * @levels warn
   * @fields watches, message
   */
  | 'watch-too-slow'
  /**
   * The replica has had no leader for too long, and ended this many watches so that their clients resume on another
   * replica.
   * @levels warn
   * @fields watches
   */
  | 'watches-sent-elsewhere';
