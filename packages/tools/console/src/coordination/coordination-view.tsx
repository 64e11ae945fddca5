/**
 * The Coordination view of kvd's web console. It has one read-only panel for each of: locks, elections, semaphores,
 * journals (append-only logs), groups (of live clients), leases, watchers, cluster members and auth tokens.
 * Each panel suggests a command for kvctl, the CLI. coordination.ts fetches the data.
 */
import { useSignal } from '@preact/signals';
import { bytesOf, readBytesField, escapeForDisplay } from '../api/bytes.js';
import { Command } from '../ui/command.js';
import { Button, TextField } from '../ui/controls.js';
import { ErrorMessage } from '../ui/text.js';
import { formatBytes, count, formatDuration, formatDateTime, formatInterval, plural } from '../ui/format.js';
import { usePolling } from '../ui/polling.js';
import { members, replicas } from '../state/cluster.js';
import { describeRange } from '../state/key-range.js';
import { decodeRanges } from '../state/session.js';
import {
  type ContendedResource,
  type CoordinationState,
  type LeaseInfo,
  type MemberSummary,
  readCoordination,
  type TokenInfo,
} from './coordination.js';
import type { Listing, MemberKey } from './member-keys.js';
import { LongList, Panel } from './panel.js';
import { Groups, Journals } from './journals-and-groups.js';

/** How many keys of each kind of resource are read, until the user asks for more. */
const KEYS_READ = 5_000;
const HOLDERS_SHOWN = 5;

export function CoordinationView() {
  const filter = useSignal('');
  const keysMax = useSignal(KEYS_READ);
  const { result: all, problem } = usePolling(
    (signal) => readCoordination({ namePrefix: bytesOf(filter.value), keysMax: keysMax.value }, signal),
    [filter.value, keysMax.value],
  );
  const isComplete =
    all === null || [all.locks, all.elections, all.semaphores, all.groups].every((each) => each.isComplete);
  return (
    <>
      <h1>Coordination</h1>
      <div class="search-form">
        <TextField
          type="search"
          aria-label="Filter by name"
          placeholder="Filter locks, elections, semaphores, journals and groups by the beginning of their name…"
          text={filter}
        />
        {!isComplete && <Button onClick={() => (keysMax.value *= 2)}>Read more keys</Button>}
      </div>
      <ErrorMessage text={problem} />
      {all === null ? (
        <p class="help">Loading…</p>
      ) : (
        <div class="coordination">
          <ContendedResources
            title="Locks"
            help="A lock is held by one client at a time. The others wait in a queue."
            all={all.locks}
            filter={filter.value}
            holder="holds it"
            holders="share it"
            command="kvctl lock NAME -- PROGRAM"
          />
          <ContendedResources
            title="Elections"
            help="Clients elect a leader among themselves. This is unrelated to the leader of the cluster."
            all={all.elections}
            filter={filter.value}
            holder="is the leader"
            command="kvctl elect NAME VALUE -- PROGRAM"
          />
          <ContendedResources
            title="Semaphores"
            help="A semaphore limits the number of concurrent holders. The others wait in a queue."
            all={all.semaphores}
            filter={filter.value}
            holder="holds it"
            holders="hold it"
            command="kvctl scan kvd/semaphore/"
          />
          <Journals all={all.journals} filter={filter.value} />
          <Groups all={all.groups} filter={filter.value} />
          <Leases all={all.leases} />
          <Watchers />
          <Members all={all.members} waiting={all.waiting} />
          <Tokens isAuthEnabled={all.auth.enabled} all={all.auth.tokens} />
        </div>
      )}
    </>
  );
}

interface ContendedResourcesProps {
  readonly title: string;
  readonly help: string;
  readonly all: Listing<ContendedResource>;
  readonly filter: string;
  /** The phrase after the name of a single holder, such as "holds it". */
  readonly holder: string;
  /** The phrase after the names of several holders, such as "share it". Defaults to `holder`. */
  readonly holders?: string;
  readonly command: string;
}

function clientName({ value }: MemberKey): string {
  return escapeForDisplay(value) || 'an unnamed client';
}

function waiting(count: number): string {
  return `${plural(count, 'other')} waiting`;
}

/**
 * The panel for locks, elections or semaphores. Each resource has a `queue` of clients: the first `holderCount` hold it
 * and the rest wait. A client is shown by the value of its key, and loses its place when its lease is revoked.
 */
function ContendedResources({
  title,
  help,
  all,
  filter,
  holder,
  holders = holder,
  command,
}: ContendedResourcesProps) {
  return (
    <Panel title={title} help={help} command={command} isComplete={all.isComplete} filter={filter}>
      {all.items.map(({ name, queue, holderCount, capacity }) => (
        <li key={name}>
          <b>{escapeForDisplay(name)}</b>
          <span>
            {capacity > 1 && Number.isFinite(capacity) ? `${holderCount} of ${capacity}: ` : ''}
            {queue.slice(0, Math.min(holderCount, HOLDERS_SHOWN)).map(clientName).join(', ')}
            {holderCount > HOLDERS_SHOWN ? ` and ${plural(holderCount - HOLDERS_SHOWN, 'other')}` : ''}{' '}
            {holderCount > 1 ? holders : holder}
            {queue.length === holderCount ? '' : `, ${waiting(queue.length - holderCount)}`}
          </span>
          {(queue.length > holderCount || holderCount > HOLDERS_SHOWN) && (
            <div class="contenders">
              <LongList label={`Clients of ${escapeForDisplay(name)}, in order`}>
                {queue.map((client, i) => (
                  <li key={client.key}>
                    {i < holderCount ? 'Holder' : `Waiter ${i - holderCount + 1}`}: {clientName(client)}{' '}
                    <small class="help">lease {client.lease}</small>
                  </li>
                ))}
              </LongList>
            </div>
          )}
          <small class="help">
            To revoke it from {escapeForDisplay(queue[0]?.value ?? '') || 'the holder'}:
          </small>
          <Command text={`kvctl lease revoke ${queue[0]?.lease}`} />
        </li>
      ))}
    </Panel>
  );
}

function Leases({ all }: { readonly all: readonly LeaseInfo[] }) {
  return (
    <Panel
      title="Leases"
      help="A lease is a time to live (TTL) that a client keeps renewing. When it expires, its keys are deleted."
      command="kvctl lease grant 60"
    >
      {all.map(({ lease, ttlMs, remainingMs }) => (
        <li key={lease}>
          <b>{lease}</b>
          <span>
            <meter min={0} max={ttlMs} value={remainingMs} title="Time left" /> {formatDuration(remainingMs)}{' '}
            of {formatInterval(ttlMs)} left
          </span>
          <Command text={`kvctl lease show ${lease}`} />
        </li>
      ))}
    </Panel>
  );
}

/** The number of open watches on each replica. Replicas that have stopped reporting (`silent`) are left out. */
function Watchers() {
  const all = [...replicas.value.values()].filter(({ silent }) => !silent);
  return (
    <Panel
      title="Watchers"
      help="Clients that are notified of changes as they happen."
      command="kvctl watch --prefix PREFIX"
    >
      {all.map(({ id, lastEvent }) => (
        <li key={id}>
          <b>Replica {id}</b>
          <span>serves {plural(lastEvent.status?.watches ?? 0, 'watcher')}</span>
        </li>
      ))}
    </Panel>
  );
}

/** The members of the cluster, followed by the replicas that are `waiting` to join it. */
function Members({
  all,
  waiting,
}: {
  readonly all: readonly MemberSummary[];
  readonly waiting: CoordinationState['waiting'];
}) {
  // `all` is empty while there is no quorum. The members in the connected replica's status are shown instead.
  const knownMembers = members.value.map((member) => ({ ...member, leader: false, note: '' }));
  return (
    <Panel
      title="Members"
      help="The replicas of this cluster. A voter counts toward the quorum; a learner only replicates the data."
      command="kvctl member plan remove ID"
    >
      {(all.length === 0 ? knownMembers : all).map(({ id, role, leader, note }, _, members) => (
        <li key={id}>
          <b>Replica {id}</b>
          <span>
            {role}
            {leader ? ', leader' : ''}
            {note === '' ? '' : `: ${note}`}
          </span>
          {leader && members.length > 1 ? <Command text="kvctl member move-leader" /> : null}
        </li>
      ))}
      {waiting.map(({ id, address }) => (
        <li key={id}>
          <b>Replica {id}</b>
          <span>at {address} is waiting to join</span>
          <Command text={`kvctl member add ${id}`} />
        </li>
      ))}
    </Panel>
  );
}

function Tokens({
  isAuthEnabled,
  all,
}: {
  readonly isAuthEnabled: boolean;
  readonly all: readonly TokenInfo[];
}) {
  return (
    <Panel
      title="Tokens"
      help={
        isAuthEnabled
          ? 'Authentication is enabled: every client needs a token, and is limited to its permissions.'
          : 'Authentication is disabled: anyone who can reach a replica can read and write all keys.'
      }
      command={isAuthEnabled ? 'kvctl token create NAME --read PREFIX' : 'kvctl auth enable'}
    >
      {all.map((token) => (
        <li key={token.name}>
          <b>{token.name}</b>
          <span>
            {describePermissions(token)}
            {token.ends === undefined ? '' : `, expires ${formatDateTime(Date.parse(token.ends))}`}
          </span>
          <QuotaUsage {...token} />
          <Command text={`kvctl token revoke ${token.name}`} />
        </li>
      ))}
    </Panel>
  );
}

/** A token's storage usage, next to its quotas and rate limits. */
function QuotaUsage({ used, maxKeys, maxBytes, rate, rateBytes }: TokenInfo) {
  if (used === undefined) return null;
  // The fraction used of the key quota or the byte quota, whichever is fuller.
  const quotaUsage = Math.max(maxKeys ? used.keys / maxKeys : 0, maxBytes ? used.bytes / maxBytes : 0);
  const parts = [
    maxKeys ? `${count(used.keys)} of ${plural(maxKeys, 'key')}` : plural(used.keys, 'key'),
    `${formatBytes(used.bytes)}${maxBytes ? ` of ${formatBytes(maxBytes)}` : ''}`,
    rate && `at most ${plural(rate, 'request')} per second`,
    rateBytes && `at most ${formatBytes(rateBytes)} per second`,
  ];
  return (
    <small>
      {(maxKeys ?? maxBytes) && <meter value={quotaUsage} high={0.9} title="Quota usage" />}{' '}
      {parts.filter(Boolean).join(', ')}
    </small>
  );
}

const ACCESS_VERBS = {
  read: 'read',
  write: 'read and write',
  'write-only': 'write (but not read)',
  erase: 'erase',
} as const;

/** Describes a token's permissions. `grants` apply to key prefixes, and `ranges` to other key ranges. */
function describePermissions({ admin, grants, ranges }: TokenInfo): string {
  if (admin) return 'admin (all permissions)';
  const all = [
    ...grants.map(
      (grant) =>
        `${ACCESS_VERBS[grant.access]} ${escapeForDisplay(readBytesField(grant, 'prefix')) || 'all keys'}`,
    ),
    ...decodeRanges(ranges).map((range) => `${ACCESS_VERBS[range.access]} ${describeRange(range)}`),
  ];
  return all.length === 0 ? 'no permissions' : all.join(', ');
}
