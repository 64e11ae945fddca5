/**
 * The commands that have been submitted and not yet sent, in groups. Each is encoded straight into its group, in the memory of
 * the log's pool (BUFFERS.md).
 */
import { Fifo, type MsgpackWriter, release } from '@kvd/protocol';
import { type PreparedValue, writeValue } from '@kvd/protocol/machine';
import { GROUP_COMMANDS_MAX, writeCommandHeader } from '../wire.js';
import { Call } from './call.js';

const KIB = 1024;
/** A group ends before the command that would take it above this. A single command may be larger. */
const GROUP_BYTES = 256 * KIB;
/** More than the id and headers of one command. */
const OVERHEAD_BYTES = KIB;

/** A call of submit(). The submitter sets its deadline. */
export class Submission extends Call<unknown> {
  /** Where the command is in the bytes of its group. */
  start = 0;
  end = 0;

  /** @param valueBytes the size of the encoded command, without its id and headers */
  constructor(
    readonly id: string,
    readonly valueBytes: number,
    readonly timeoutMs: number,
    signal: AbortSignal | undefined,
  ) {
    super(Number.POSITIVE_INFINITY, signal);
  }
}

export interface EncodedGroup {
  readonly submissions: readonly Submission[];
  /** Their commands, one after the other (commandCodec). */
  readonly bytes: Uint8Array;
}

export class GroupQueue {
  private closed = new Fifo<EncodedGroup>();
  /** The last group, whose bytes are still in the writer. */
  private open: Submission[] = [];

  /** @param writer is used by nothing else, because the open group stays in it */
  constructor(private readonly writer: MsgpackWriter) {}

  get submissions(): readonly Submission[] {
    return [...[...this.closed].flatMap(({ submissions }) => submissions), ...this.open];
  }

  /** If this throws, nothing is queued. */
  add(id: string, value: PreparedValue, timeoutMs: number, signal: AbortSignal | undefined): Submission {
    const { writer } = this;
    let start = writer.length;
    if (start + value.length + OVERHEAD_BYTES > GROUP_BYTES || this.open.length === GROUP_COMMANDS_MAX)
      this.close();
    if (this.open.length === 0) {
      writer.begin(Math.max(GROUP_BYTES, value.length + OVERHEAD_BYTES));
      start = 0;
    }
    writeCommandHeader(writer, id, value.length);
    writeValue(writer, value);
    const submission = new Submission(id, value.length, timeoutMs, signal);
    submission.start = start;
    submission.end = writer.length;
    this.open.push(submission);
    return submission;
  }

  /**
   * Removes the first group, and returns those of its commands that are to be kept. `keep` is asked only about those that may have
   * ended by now. The queue must not be empty. The caller must release the bytes.
   */
  shift(nowMs: number, keep: (submission: Submission) => boolean): EncodedGroup {
    const group = this.closed.shift() ?? this.takeOpen();
    const kept: Submission[] = [];
    for (const each of group.submissions)
      if ((!each.isSettled && each.signal === undefined && nowMs < each.deadlineMs) || keep(each))
        kept.push(each);
    return withOnly(group, kept);
  }

  /** Removes the other commands, and frees their memory. */
  filter(keep: (submission: Submission) => boolean): void {
    const kept = new Set(this.submissions.filter(keep));
    if (this.open.some((submission) => !kept.has(submission))) this.close();
    const groups = [...this.closed].map((group) =>
      withOnly(
        group,
        group.submissions.filter((each) => kept.has(each)),
      ),
    );
    this.closed = new Fifo();
    for (const group of groups) if (group.submissions.length > 0) this.closed.push(group);
  }

  private close(): void {
    if (this.open.length > 0) this.closed.push(this.takeOpen());
  }

  private takeOpen(): EncodedGroup {
    const submissions = this.open;
    this.open = [];
    return { submissions, bytes: this.writer.finish() };
  }
}

/** Also leaves out the bytes of an add() that has thrown. */
function withOnly(group: EncodedGroup, submissions: readonly Submission[]): EncodedGroup {
  let length = 0;
  for (const { start, end } of submissions) length += end - start;
  if (length === group.bytes.length) return group;
  const bytes = new Uint8Array(length);
  let offset = 0;
  for (const submission of submissions) {
    const command = group.bytes.subarray(submission.start, submission.end);
    bytes.set(command, offset);
    submission.start = offset;
    offset += command.length;
    submission.end = offset;
  }
  release(group.bytes);
  return { submissions, bytes };
}
