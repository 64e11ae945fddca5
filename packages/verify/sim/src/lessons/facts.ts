/**
 * The statements from which the Paxos lessons of the web console are narrated. A lesson is a script that drives a
 * simulated three-replica cluster and describes it step by step. Each method of `FactChecker` checks one claim against
 * the run and returns its text: `leads(2)` returns "replica 2 is the leader with ballot 2.2". If the claim is false,
 * the method throws, so a lesson cannot tell the reader something that did not happen.
 *
 * `id` is a replica id. A `value` is a word that a client put, such as `green`. Ballot `2.3` is round 2 of replica 3.
 * Claims about events consider only what happened since the lesson's previous narrated step.
 */
import { EMPTY } from './disk-view.js';
import { lastWith, REPLICAS, type LessonCluster, type RecordedStep } from './stage.js';

/** The text of a claim that has been verified. */
export class Fact {
  constructor(readonly text: string) {}
}

export class FalseClaimError extends Error {}

export class FactChecker {
  constructor(
    readonly cluster: LessonCluster,
    /** The replica events and messages recorded since the previous narrated step. */
    readonly recentSteps: readonly RecordedStep[],
  ) {}

  leads(id: number): Fact {
    return fact(
      this.cluster.leads(id),
      `replica ${id} is the leader with ballot ${this.cluster.disk(id).promised}`,
    );
  }

  /** Like leads(), for readers who have not been introduced to ballots yet. */
  isLeader(id: number): Fact {
    return fact(this.cluster.leads(id), `replica ${id} is the leader`);
  }

  /** For a leader that is partitioned, or whose successor has already been elected. */
  stillLeads(id: number): Fact {
    return fact(this.cluster.leads(id), `replica ${id} still believes that it is the leader`);
  }

  nobodyLeads(): Fact {
    return fact(
      REPLICAS.every((id) => !this.cluster.leads(id)),
      'there is no leader',
    );
  }

  /** Exactly these replicas have the value on disk. */
  haveOnDisk(ids: readonly number[], value: string): Fact {
    const slot = this.#slotOf(value);
    const holders = REPLICAS.filter((id) => this.cluster.disk(id).at(slot)?.value === value);
    const someReplicasHave =
      ids.length === 1 ? `only replica ${ids[0]} has` : `replicas ${ids.join(' and ')} have`;
    const who = ids.length === REPLICAS.length ? 'all three replicas have' : someReplicasHave;
    return fact(holders.join() === ids.join(), `${who} ${value} on disk, in slot ${slot}`);
  }

  /** No disk has the value any more. */
  isOnNoDisk(value: string): Fact {
    const isOnDisk = REPLICAS.some((id) =>
      this.cluster.disk(id).entries.some((entry) => entry.value === value),
    );
    return fact(!isOnDisk, `${value} is no longer on any disk`);
  }

  logsAreEqual(): Fact {
    return fact(this.cluster.hasEqualLogs, 'all three logs are identical');
  }

  isChosen(value: string): Fact {
    const slot = this.#slotOf(value);
    return fact(this.cluster.disks.chosenIn(slot).includes(value), `${value} is chosen`);
  }

  isNotChosen(value: string): Fact {
    const slot = this.#slotOf(value);
    return fact(!this.cluster.disks.chosenIn(slot).includes(value), `${value} is not chosen`);
  }

  /** The fundamental safety rule, one chosen value for each slot, is violated. */
  hasTwoValues(slot: number): Fact {
    const values = this.cluster.disks.chosenIn(slot);
    return fact(
      values.length === 2,
      `slot ${slot} has had two chosen values: ${values.map(describeValue).join(' and ')}`,
    );
  }

  requested(id: number, value: string): Fact {
    return fact(this.#putOf(value)?.replica === id, `a client asks replica ${id} to store ${value}`);
  }

  /** The client that put `value` was told that the put succeeded (`done`), or got an error (`unknown`). */
  gotResponse(value: string, answer: 'done' | 'unknown'): Fact {
    const descriptions = {
      done: `an acknowledgment for ${value}`,
      unknown: `an error: the outcome for ${value} is unknown`,
    };
    return fact(this.#putOf(value)?.answer === answer, `the client receives ${descriptions[answer]}`);
  }

  hasNoResponse(value: string): Fact {
    return fact(this.#putOf(value)?.answer === null, `the client that wrote ${value} has no response`);
  }

  isPartitioned(id: number): Fact {
    const others = REPLICAS.filter((other) => other !== id);
    return fact(
      others.every((other) => this.cluster.blockedLinks.has(`${id}-${other}`)),
      `replica ${id} is partitioned from the others`,
    );
  }

  isCut(a: number, b: number): Fact {
    return fact(
      this.cluster.blockedLinks.has(`${a}-${b}`),
      `the link between replica ${a} and replica ${b} is cut`,
    );
  }

  isHealed(): Fact {
    return fact(this.cluster.blockedLinks.size === 0, 'the partition heals');
  }

  canReach(a: number, b: number): Fact {
    return fact(!this.cluster.blockedLinks.has(`${a}-${b}`), `replica ${a} can reach replica ${b} again`);
  }

  crashed(id: number): Fact {
    return fact(
      this.#lastStepWith({ type: 'stopped', replica: id }) && !this.cluster.host(id).isUp,
      `replica ${id} crashes`,
    );
  }

  /** The replica died before it learned that a majority has the value. */
  neverLearned(id: number, value: string): Fact {
    const slot = this.#slotOf(value);
    return fact(
      this.cluster.knownThrough(id) < slot,
      `replica ${id} never learns that a majority has ${value}`,
    );
  }

  restarted(id: number): Fact {
    return fact(
      this.#lastStepWith({ type: 'started', replica: id }) && this.cluster.host(id).isUp,
      `replica ${id} restarts`,
    );
  }

  lostDisk(id: number): Fact {
    const { entries, promised } = this.cluster.disk(id);
    return fact(entries.length === 0 && promised === '', `the disk of replica ${id} is empty`);
  }

  /** The membership lists the replica's current data directory. After a disk loss, that takes a membership change. */
  isAdmitted(id: number): Fact {
    return fact(this.cluster.isMember(id), `replica ${id} is readmitted with its new disk`);
  }

  isNotMember(id: number): Fact {
    return fact(!this.cluster.isMember(id), `the vote of replica ${id} does not count`);
  }

  campaigned(id: number): Fact {
    const ballot = this.#lastStepWith({ type: 'preparing', replica: id })?.ballot;
    return fact(ballot, `replica ${id} campaigns with ballot ${ballot}`);
  }

  /** Replica `id` promised a ballot of `candidate`. */
  promised(id: number, candidate: number): Fact {
    const ballot = this.#lastStepWith({ type: 'promised', replica: id, to: candidate })?.ballot;
    return fact(ballot, `replica ${id} promises to reject ballots below ${ballot}`);
  }

  /** In its promise to `candidate`, replica `id` reports an accepted value that it does not know to be chosen. */
  reported(id: number, candidate: number, value: string): Fact {
    const slot = this.#slotOf(value);
    const hasUnconfirmedValue =
      this.cluster.disk(id).at(slot)?.value === value && this.cluster.knownThrough(id) < slot;
    const isReported = this.#lastStepWith({ message: 'promise', from: id, to: candidate });
    return fact(
      hasUnconfirmedValue && isReported,
      `replica ${id} reports that it has accepted ${value}, in slot ${slot}`,
    );
  }

  /** The replica gave up and did not campaign again. */
  waited(id: number): Fact {
    return fact(
      !this.#lastStepWith({ type: 'preparing', replica: id }) && !this.cluster.leads(id),
      `replica ${id} waits`,
    );
  }

  /** The replica's disk lacks a promise that the replica made. */
  forgot(id: number, ballot: string): Fact {
    const { promised } = this.cluster.disk(id);
    const wasPromised = this.cluster.hasRecorded({ type: 'promised', replica: id, ballot });
    return fact(
      wasPromised && promised !== ballot,
      `the disk of replica ${id} records ballot ${promised}, not ${ballot}`,
    );
  }

  remembers(id: number, ballot: string): Fact {
    return fact(
      this.cluster.disk(id).promised === ballot,
      `the disk of replica ${id} records ballot ${ballot}`,
    );
  }

  proposed(id: number, value: string, slot: number): Fact {
    const isProposed = this.recentSteps.some(
      (each) =>
        each.type === 'proposed' &&
        each.replica === id &&
        each.slot === slot &&
        this.cluster.disks.proposedAt(slot, each.ballot ?? '') === value,
    );
    return fact(isProposed, `replica ${id} proposes ${describeValue(value)} in slot ${slot}`);
  }

  /** Replica `id` wrote the value to disk at this ballot. */
  accepted(id: number, value: string, acceptedBallot: string): Fact {
    const isAccepted = this.recentSteps.some(
      ({ type, replica, slot = 0, ballot }) =>
        type === 'durable' &&
        replica === id &&
        ballot === acceptedBallot &&
        this.cluster.disks.proposedAt(slot, acceptedBallot) === value,
    );
    return fact(isAccepted, `replica ${id} accepts ${describeValue(value)} at ballot ${acceptedBallot}`);
  }

  /** Replica `id` sent a rejection (nack) to `proposer`. */
  refused(id: number, proposer: number): Fact {
    const isRefused = this.#lastStepWith({ message: 'nack', from: id, to: proposer });
    return fact(isRefused, `replica ${id} rejects the proposal of replica ${proposer}`);
  }

  /** The last of `recentSteps` that has these fields. */
  #lastStepWith(fields: Partial<RecordedStep>): RecordedStep | undefined {
    return lastWith(this.recentSteps, fields);
  }

  #putOf(value: string) {
    return this.cluster.puts.find((put) => put.value === value);
  }

  #slotOf(value: string): number {
    const found = REPLICAS.flatMap((id) => this.cluster.disk(id).entries).find(
      (entry) => entry.value === value,
    );
    if (found === undefined) throw new FalseClaimError(`${value} is on no disk`);
    return found.slot;
  }
}

/** @throws FalseClaimError unless `evidence` is truthy */
function fact(evidence: unknown, text: string): Fact {
  if (!evidence) throw new FalseClaimError(`it is not true that ${text}`);
  return new Fact(text);
}

function describeValue(value: string): string {
  return value === EMPTY ? 'a no-op' : value;
}
