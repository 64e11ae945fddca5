/**
 * Turns the script of a Paxos lesson into the data that the web console displays (packages/tools/console/src/learn).
 *
 * A script, such as duel.ts, drives a simulated cluster and calls `Narrator.narrate()` at each interesting point. Each
 * call records one moment: a sentence, the disk contents, the messages since the previous moment, and optionally a
 * multiple-choice question. The sentence is assembled from facts, which are phrases such as "replica 1 crashes" that
 * facts.ts has verified against the run.
 */
import { type Fact, FactChecker, FalseClaimError } from './facts.js';
import { type ReplicaOverrides, NO_OVERRIDES } from '../overrides.js';
import { withValues, type MessageView, messageViews } from './message-view.js';
import { REPLICAS, LessonCluster } from './stage.js';

/** A script that injects faults into a simulated cluster and narrates the results. */
export interface Lesson {
  readonly name: string;
  readonly title: string;
  /** A one-line summary of the question that the lesson addresses. */
  readonly about: string;
  /** Determines which replica's election timeout fires first, and all other timing. */
  readonly seed: number;
  /** @throws FalseClaimError, or Error if a condition that it waits for never becomes true */
  readonly play: (narrator: Narrator) => Promise<void>;
}

/** One moment, as the console receives it. Everything except `why` and the question is taken from the run. */
export interface LessonMoment {
  readonly sentence: string;
  /** The general rule behind this moment. It mentions no specific replica, ballot or value. */
  readonly why: string;
  /** A question posed after this moment. The next moment reveals the answer. */
  readonly question: LessonQuestion | null;
  /** Whether a fault was injected, and whether a replica campaigned, since the previous moment. */
  readonly isFault: boolean;
  readonly isElection: boolean;
  readonly replicas: readonly ReplicaView[];
  /** The values that a majority has had on disk, by slot. */
  readonly chosen: readonly { readonly slot: number; readonly values: readonly string[] }[];
  readonly messages: readonly MessageView[];
  /** The puts so far. `answer` is `done`, `unknown` (an error), or empty while there is no response. */
  readonly clients: readonly { readonly value: string; readonly replica: number; readonly answer: string }[];
}

export interface LessonQuestion {
  readonly text: string;
  readonly answers: readonly string[];
  /** The index of the correct answer. */
  readonly right: number;
  /** For each answer, why it is wrong; an empty string for the correct one. */
  readonly fails: readonly string[];
}

export interface ReplicaView {
  readonly id: number;
  /** `leads`: leader. `stands`: candidate. `follows`: follower. `waits`: knows no leader. `down`: not running. */
  readonly state: 'leads' | 'stands' | 'follows' | 'waits' | 'down';
  readonly promised: string;
  /** The replicas that it cannot reach. */
  readonly cutFrom: readonly number[];
  readonly log: readonly {
    readonly slot: number;
    readonly value: string;
    readonly ballot: string;
    /** True if this replica knows that the entry is chosen. */
    readonly isKnown: boolean;
  }[];
}

/** A question, with the fact that would make each answer correct. The next moment must prove exactly one of them. */
interface QuestionSpec {
  readonly text: string;
  readonly answers: Readonly<Record<string, (facts: FactChecker) => Fact>>;
  /** Why each wrong answer is wrong, in the order of the answers. */
  readonly fails?: readonly string[];
}

/** The only words allowed between facts, so that a sentence cannot make an unverified claim. */
const CONNECTIVES =
  /^(?:[\s,.;:]|\b(?:and|but|so|then|now|while|because|before that|after that|once more|meanwhile|although)\b)*$/i;
/** Matches a number, a named replica or an example value, none of which may occur in a moment's `why` text. */
const SPECIFIC = /\d|\breplica (?:one|two|three)\b|\b(?:blue|green|orange)\b/i;

export class Narrator {
  readonly moments: LessonMoment[] = [];
  /** The cluster that each moment is about. */
  readonly #clusters: LessonCluster[] = [];
  #currentCluster: LessonCluster | null = null;
  /** The number of recorded steps, the time and the number of faults at the previous moment. */
  #previousStepCount = 0;
  #previousMs = 0;
  #previousFaultCount = 0;
  #pendingQuestion: QuestionSpec | null = null;

  /** @param overrides lets a test plant a bug in all clusters of the lesson */
  constructor(
    readonly seed: number,
    readonly overrides: ReplicaOverrides = NO_OVERRIDES,
  ) {}

  /**
   * Starts a new cluster, to which all following moments refer.
   * @param bug the bug that the lesson demonstrates
   */
  async open(bug: ReplicaOverrides = this.overrides): Promise<LessonCluster> {
    this.#currentCluster = await LessonCluster.open(this.seed, bug);
    this.skip();
    return this.#currentCluster;
  }

  /** Makes the next moment ignore everything that has happened so far. */
  skip(): void {
    this.#previousStepCount = this.#cluster.steps.length;
    this.#previousMs = this.#cluster.nowMs;
    this.#previousFaultCount = this.#cluster.faults;
  }

  /**
   * Records a moment. `why` explains the general Paxos rule behind it.
   *
   * @throws FalseClaimError if the sentence claims something that did not happen
   */
  narrate(sentence: (facts: FactChecker) => string, why = '', question: QuestionSpec | null = null): void {
    const cluster = this.#cluster;
    const recentSteps = cluster.steps.slice(this.#previousStepCount);
    const facts = new FactChecker(cluster, recentSteps);
    if (cluster.hasNoBug && cluster.world.violation !== null) throw cluster.world.violation;
    if (SPECIFIC.test(why))
      throw new FalseClaimError(`a general rule must not mention a specific replica or value: ${why}`);
    this.#resolveQuestion(facts);
    this.#pendingQuestion = question;
    const { faults } = cluster;
    this.#clusters.push(cluster);
    this.moments.push({
      sentence: sentence(facts),
      why,
      question: null,
      isFault: faults > this.#previousFaultCount,
      isElection: recentSteps.some(({ type }) => type === 'preparing'),
      replicas: REPLICAS.map((id) => replicaViewOf(cluster, id)),
      chosen: slotsOf(cluster).map((slot) => ({ slot, values: cluster.disks.chosenIn(slot) })),
      messages: messageViews(cluster, this.#previousMs),
      clients: cluster.puts.map(({ value, replica, answer }) => ({ value, replica, answer: answer ?? '' })),
    });
    this.skip();
  }

  /** Returns the moments, once the lesson is complete. */
  finish(): readonly LessonMoment[] {
    return this.moments.map((moment, i) => ({
      ...moment,
      messages: withValues(moment.messages, this.#clusters[i] as LessonCluster),
    }));
  }

  /** Attaches the pending question to the previous moment, now that its answer can be determined. */
  #resolveQuestion(facts: FactChecker): void {
    const last = this.moments.at(-1);
    if (this.#pendingQuestion === null || last === undefined) return;
    const { text, answers, fails = [] } = this.#pendingQuestion;
    const isCorrect = Object.values(answers).map((fact) => isTrue(() => fact(facts)));
    if (isCorrect.filter(Boolean).length !== 1)
      throw new FalseClaimError(`“${text}” has ${isCorrect.filter(Boolean).length} right answers`);
    const question = {
      text,
      answers: Object.keys(answers),
      right: isCorrect.indexOf(true),
      // Insert an empty explanation at the position of the correct answer.
      fails: fails.toSpliced(isCorrect.indexOf(true), 0, ''),
    };
    this.moments[this.moments.length - 1] = { ...last, question };
  }

  get #cluster(): LessonCluster {
    if (this.#currentCluster === null) throw new Error('open() must be called first');
    return this.#currentCluster;
  }
}

/** A template tag that joins facts into text, and capitalizes the start of each sentence. */
export function sentenceOf(words: TemplateStringsArray, ...facts: readonly Fact[]): string {
  const unverified = words.find((text) => !CONNECTIVES.test(text));
  if (unverified !== undefined) throw new FalseClaimError(`“${unverified.trim()}” is not a verified fact`);
  const text = words.map((word, i) => word + textOf(facts[i], facts[i - 1])).join('');
  return text.replace(/(^|\. )([a-z])/g, (_, before: string, first: string) => before + first.toUpperCase());
}

/** Replaces a repeated subject with a pronoun: "Replica 1 …, and it …" */
function textOf(fact: Fact | undefined, before: Fact | undefined): string {
  const { text = '' } = fact ?? {};
  const [subject] = /^replica \d /.exec(text) ?? [];
  return subject !== undefined && before?.text.startsWith(subject)
    ? `it ${text.slice(subject.length)}`
    : text;
}

function isTrue(claim: () => Fact): boolean {
  try {
    claim();
    return true;
  } catch (error) {
    if (error instanceof FalseClaimError) return false;
    throw error;
  }
}

function slotsOf(cluster: LessonCluster): number[] {
  const slots = REPLICAS.flatMap((id) => cluster.disk(id).entries.map(({ slot }) => slot));
  return [...new Set(slots)].sort((a, b) => a - b);
}

function replicaViewOf(cluster: LessonCluster, id: number): ReplicaView {
  const chosenThrough = cluster.knownThrough(id);
  const disk = cluster.disk(id);
  return {
    id,
    state: stateOf(cluster, id),
    promised: disk.promised,
    cutFrom: REPLICAS.filter((other) => cluster.blockedLinks.has(`${id}-${other}`)),
    log: disk.entries.map(({ slot, value, ballot }) => ({
      slot,
      value,
      ballot,
      isKnown: slot <= chosenThrough,
    })),
  };
}

function stateOf(cluster: LessonCluster, id: number): ReplicaView['state'] {
  const status = cluster.host(id).replica?.log.internals.node.status();
  if (status === undefined) return 'down';
  if (status.phase === 'leading') return 'leads';
  if (status.phase === 'preparing') return 'stands';
  return status.leader === 0 ? 'waits' : 'follows';
}
