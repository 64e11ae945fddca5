/**
 * Parses `kvctl recover --skip` and formats the commands that a recovery skips. No I/O.
 *
 * If a bug makes applying a command throw, every replica stops at it, so recovery has to leave it out. Each slot (log
 * position) holds a batch of commands, and a command is named SLOT:INDEX, such as 812:3. SLOT:clock names the step in
 * which the slot advances the cluster's replicated clock. `--skip failing` skips everything that fails.
 */
import { applyErrorText, loggedCommandText } from '@kvd/diagnostics';
import type { JsonFields } from '@kvd/store-protocol';
import type { SkippedCommand, SkipRequest } from '@kvd/recovery';
import { usage } from '../errors.js';

/** Longer lists are truncated. -o json prints them in full. */
const SKIPPED_SHOWN = 20;

/** @throws CliError usage */
export function parseSkip(text: string): SkipRequest {
  if (text === 'failing') return text;
  const [, slot, part] = /^([1-9]\d{0,14}):(\d{1,5}|clock)$/.exec(text) ?? [];
  if (part === undefined)
    throw usage(
      `--skip: expected SLOT:INDEX, SLOT:clock or failing, got '${text}'; kvctl recover plan shows what fails`,
    );
  return { slot: Number(slot), part: part === 'clock' ? part : Number(part) };
}

/**
 * The --skip options for these commands, with a leading space. Empty if there is nothing to skip. If many commands
 * fail, one `--skip failing` replaces their names. Commands that do not fail are always named.
 */
export function skipOptions(skipped: readonly SkippedCommand[]): string {
  const isLong = skipped.filter(({ failure }) => failure !== null).length > SKIPPED_SHOWN;
  const named = skipped.filter(({ failure }) => !isLong || failure === null).map(nameOf);
  return [...named, ...(isLong ? ['failing'] : [])].map((name) => ` --skip ${name}`).join('');
}

/** One line per skipped command, followed by what the operator must do to prevent it from being proposed again. */
export function skippedText(skipped: readonly SkippedCommand[]): string[] {
  const lines = skipped.slice(0, SKIPPED_SHOWN).map((each) => {
    const { command, failure, isRequested } = each;
    const description = command === null ? 'the advance of the cluster clock' : loggedCommandText(command);
    const reason = failure === null ? '' : `: ${applyErrorText({ ...failure })}`;
    return `${isRequested ? 'SKIPPED' : 'CANNOT BE APPLIED'}: ${nameOf(each)} (${description})${reason}`;
  });
  if (skipped.length > SKIPPED_SHOWN)
    lines.push(`… and ${skipped.length - SKIPPED_SHOWN} more; -o json lists all`);
  // The leader itself proposes these two commands, to run queue timers and to expire leases.
  if (skipped.some(({ command }) => command?.type === 'tend-queues' || command?.type === 'expire-leases'))
    lines.push(
      'The leader proposed such a command by itself, and the next leader will do so again unless --delete-key removes the key that causes it. kvctl recover apply checks that before it creates the cluster.',
    );
  return lines;
}

export function skippedJson({ slot, part, command, failure, isRequested }: SkippedCommand): JsonFields {
  return {
    skip: nameOf({ slot, part }),
    slot,
    index: part === 'clock' ? null : part,
    requested: isRequested,
    command,
    error: failure?.error ?? null,
    message: failure?.details?.message ?? null,
    stack: failure?.details?.stack ?? null,
  };
}

function nameOf({ slot, part }: Pick<SkippedCommand, 'slot' | 'part'>): string {
  return `${slot}:${part}`;
}
