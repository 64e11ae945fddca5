/**
 * Health checks for a cluster that spans sites: a risky layout, a site that is down, and a leader that is not at the
 * first preferred site. None of them is an alarm, because the cluster serves requests as long as it has a quorum.
 */
import {
  fieldsIn,
  type Finding,
  formatReplicaIds,
  listIn,
  note,
  numberIn,
  type ReplicaHealth,
  roleOf,
  type StatusFields,
  stringIn,
  stringsIn,
  warning,
  WHOLE_CLUSTER,
} from './health.js';
import { LAG_SLOTS_MAX } from './replica-findings.js';

export function checkSites(replicas: readonly ReplicaHealth[]): Finding[] {
  const leader = replicas.find((replica) => roleOf(replica) === 'leader');
  // The leader's status has no layout if the console has derived it from a follower's status.
  const { status = {} } = [leader, ...replicas].find((each) => each && 'layout' in each.status) ?? {};
  return [
    ...checkSitesDown(status, replicas),
    ...checkLayout(status),
    ...(leader === undefined ? [] : checkLeaderSite(leader, replicas)),
  ];
}

/** The replicas evaluate the layout themselves, and word its warnings. */
function checkLayout(status: StatusFields): Finding[] {
  return stringsIn(fieldsIn(status, 'layout'), 'warnings').map((text) =>
    warning(WHOLE_CLUSTER, `${text.charAt(0).toUpperCase()}${text.slice(1)}.`),
  );
}

function checkSitesDown(status: StatusFields, replicas: readonly ReplicaHealth[]): Finding[] {
  return listIn(fieldsIn(status, 'layout'), 'sites').flatMap((site) => {
    const name = stringIn(site, 'name');
    const ids = membersAt(name, status).map((member) => numberIn(member, 'id'));
    if (ids.length === 0 || !ids.every((id) => isSilent(id, replicas))) return [];
    const verb = ids.length === 1 ? 'is' : 'are';
    return warning(
      WHOLE_CLUSTER,
      `Site ${name} is down or cut off: ${formatReplicaIds(ids)} ${verb} not responding. Check the site and its network before you replace any machine.`,
    );
  });
}

function checkLeaderSite({ id, status }: ReplicaHealth, replicas: readonly ReplicaHealth[]): Finding[] {
  const preferredSites = stringsIn(status, 'preferredSites');
  const [preferred] = preferredSites;
  const site = stringIn(status, 'site');
  if (preferred === undefined || preferred === site) return [];
  const location = site === '' ? 'is not at' : `is at ${site} instead of`;
  const problem = `The leader, replica ${id}, ${location} the preferred site ${preferred}`;
  if (status['leaderPinned'] === true)
    return [
      note(
        id,
        `${problem}, because move-leader pinned it there. To release it, set the preference again.`,
        `kvctl member prefer-leader ${preferredSites.join(',')}`,
      ),
    ];
  return [note(id, `${problem}${whyNotLeading(preferred, status, replicas)}`)];
}

/** Ends the sentence that says that the leader is not at `site`. */
function whyNotLeading(site: string, leaderStatus: StatusFields, replicas: readonly ReplicaHealth[]): string {
  const voters = membersAt(site, leaderStatus).filter((member) => stringIn(member, 'role') === 'voter');
  if (voters.length === 0) return ', which has no voter that could lead.';
  const reachable = voters.filter(
    (voter) => voter['connected'] === true && !isSilent(numberIn(voter, 'id'), replicas),
  );
  if (reachable.length === 0) return ', because no voter there can be reached.';
  const isBehind = (voter: StatusFields): boolean =>
    numberIn(leaderStatus, 'chosenThrough') - numberIn(voter, 'chosenThrough') > LAG_SLOTS_MAX;
  if (reachable.every(isBehind)) return ', because no voter there has caught up yet.';
  return '. Leadership moves once a voter there has been healthy for the hold-down time, which grows if the site fails repeatedly.';
}

function membersAt(site: string, status: StatusFields): StatusFields[] {
  return listIn(status, 'members').filter((member) => stringIn(member, 'site') === site);
}

/** True if the replica did not respond. One that responds with KVD_UNAVAILABLE is starting. */
function isSilent(id: number, replicas: readonly ReplicaHealth[]): boolean {
  return replicas.some(
    (replica) => replica.id === id && replica.error !== '' && !replica.error.startsWith('KVD_UNAVAILABLE'),
  );
}
