/** The events that kvd logs: those of the replicated log (log-events.ts in @kvd/log has the rules), and its own. */
import type * as log from '@kvd/log';

export type Trace = log.Trace<LogEvent>;

export type LogEvent =
  | log.LogEvent
  | 'admin-token-recovered'
  | 'chaos-kill'
  | 'chaos-restore'
  | 'chaos-set'
  | 'client-broken'
  | 'client-closed'
  | 'client-cut'
  | 'client-refused'
  | 'etcd-listening'
  | 'etcd-request-failed'
  | 'http-request-failed'
  | 'installed-globally'
  | 'log-kept'
  | 'log-kept-no-more'
  | 'purge-delayed'
  | 'purge-failed'
  | 'purged'
  | 'read'
  | 'request-refused'
  | 'rights-changed'
  | 'schedule-time-zone-unknown'
  | 'signal'
  | 'state-scrubbed'
  | 'strangers-cut'
  | 'tables-checked'
  | 'tables-not-checked'
  | 'watch-gap'
  | 'watch-too-slow'
  | 'watches-sent-elsewhere';
