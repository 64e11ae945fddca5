/**
 * `kvctl check`: runs the consistency checker (@kvd/checker) on a history file. As in Jepsen, a history records the
 * operations that clients issued and the results that they saw, one per line. Contacts no replica.
 */
import {
  checkHistory,
  type Format,
  type History,
  HistoryError,
  HistoryParser,
  type HistoryReport,
  htmlReport,
  jsonReport,
  textReport,
} from '@kvd/checker';
import { decodeLines, JsonError, parseJson, TextError } from '@kvd/store-protocol';
import { writeFile } from 'node:fs/promises';
import type { Context } from '../context.js';
import { CliError, EXIT, type ExitCode, fsErrorReason, usage } from '../errors.js';
import { nameOf, openInput } from '../io/input.js';

/** Lines can be this long because a scan is recorded on one line, with all the entries that it returned. */
const LINE_BYTES_MAX = 64 * 1024 * 1024;

export interface CheckArgs {
  readonly file: string;
  readonly format: Format;
  /** The file to write an HTML report to. */
  readonly report?: string | undefined;
  /** Seconds. */
  readonly timeLimit: number;
}

/**
 * Exits with 0 if the history is valid, 1 if it has a violation, and 5 if the time limit was reached before a verdict.
 */
export async function check(context: Context, args: CheckArgs): Promise<ExitCode> {
  const startMs = performance.now();
  const { history, report } = await checkFile(args);
  if (args.report !== undefined)
    await writeReport(args.report, htmlReport(history, report, { title: args.file }));
  const ms = Math.round(performance.now() - startMs);
  await context.out.result({ ...jsonReport(history, report), ms }, textReport(history, report));
  return { ok: EXIT.done, violated: EXIT.negative, undecided: EXIT.unknown }[report.verdict];
}

async function checkFile({
  file,
  format,
  timeLimit,
}: CheckArgs): Promise<{ history: History; report: HistoryReport }> {
  try {
    const parser = new HistoryParser(format);
    for await (const { line, text } of decodeLines(await openInput(file), LINE_BYTES_MAX)) {
      try {
        parser.add(text, line);
      } catch (error) {
        throw withJsonErrorDetail(error, text, line);
      }
    }
    const history = parser.finish();
    const report = checkHistory(history, { timeLimitMs: timeLimit * 1000, now: () => performance.now() });
    return { history, report };
  } catch (error) {
    if (!(error instanceof HistoryError || error instanceof TextError)) throw error;
    const code = error instanceof HistoryError ? error.code : 'HISTORY_MALFORMED';
    throw new CliError(EXIT.refused, code, `${nameOf(file)}: ${error.message}`);
  }
}

/** Adds the parser's reason when the checker reports that a line is not JSON. */
function withJsonErrorDetail(error: unknown, text: string, line: number): unknown {
  if (!(error instanceof HistoryError) || !error.message.endsWith('not JSON')) return error;
  try {
    parseJson(text);
    return error;
  } catch (cause) {
    if (!(cause instanceof JsonError)) return error;
    const message = `not JSON with one operation per line: column ${cause.column}: ${cause.why}`;
    return new HistoryError(error.code, message, line);
  }
}

async function writeReport(file: string, html: string): Promise<void> {
  try {
    await writeFile(file, html);
  } catch (error) {
    throw usage(`cannot write ${file}: ${fsErrorReason(error)}`);
  }
}
