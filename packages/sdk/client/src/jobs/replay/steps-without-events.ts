/**
 * Reads and writes steps in the form that releases up to 0.5.0 use: by `storedId` (step-scope.ts), without a place in the
 * history. The errors that preceded a result are a list in the step `ID#errors`. This form serves jobs that such a
 * release has begun, and nested steps, whose order does not matter.
 */
import { ERRORS_SUFFIX, type StepRecord } from '@kvd/store-protocol';
import { PermanentError } from '../permanent-error.js';
import { type Encoded, encodeError, type ErrorDecoder } from './error-codec.js';

/** An error's name and its message. Without ENCODED, also its own properties that are text, numbers or booleans. */
type ListedError = Readonly<Record<string, Encoded>>;

/** Further errors are only counted, in a number at the end of the list, and are replayed as copies of the last one. */
const ERRORS_MAX = 100;
/** This field has the whole error. Releases up to 0.5.0 do not store it. */
const ENCODED = 'kvd:error';
const ENCODED_CHARACTERS_MAX = 2_048;

export class StepsWithoutEvents {
  private readonly results = new Map<string, string>();
  /** The names of the steps inside `notes/ID`. */
  private readonly inline = new Set<string>();
  private readonly nestedNames = new Set<string>();

  constructor(private readonly decoder: ErrorDecoder) {}

  add({ name, result }: StepRecord, isInline = false): void {
    this.results.set(name, result);
    if (isInline) this.inline.add(name);
  }

  resultOf(storedId: string): string | undefined {
    return this.results.get(storedId);
  }

  /** The error that a call throws after `count` earlier ones with its `storedId` have thrown, if it has one. */
  errorOf(storedId: string, count: number): { readonly error: unknown } | undefined {
    const json = this.results.get(storedId + ERRORS_SUFFIX);
    const list: unknown = json === undefined ? undefined : JSON.parse(json);
    if (!Array.isArray(list) || count >= Math.min(list.length, ERRORS_MAX) + (Number(list[ERRORS_MAX]) || 0))
      return undefined;
    const listed = list[Math.min(count, ERRORS_MAX - 1)] as ListedError | null;
    if (listed?.[ENCODED] !== undefined) return { error: this.decoder.decode(listed[ENCODED]) };
    const error = Object.assign(
      listed?.['name'] === 'PermanentError' ? new PermanentError() : new Error(),
      listed,
    );
    this.decoder.lostClasses.set(error, error.name);
    return { error };
  }

  /** Release 0.4.0 stored a nested step under its bare name, and ran only the first call with each name. */
  resultOfNested(name: string, isNameUsedOutside: boolean): string | undefined {
    const isFirstCall = !this.nestedNames.has(name) && !isNameUsedOutside;
    this.nestedNames.add(name);
    return isFirstCall && this.inline.has(name) ? this.results.get(name) : undefined;
  }
}

/** The records of a result and of the errors that preceded it. Without these, a replay would give it to the wrong call. */
export function resultRecords(storedId: string, result: string, errors: readonly unknown[]): StepRecord[] {
  if (errors.length === 0) return [{ name: storedId, result }];
  const list: unknown[] = errors.slice(0, ERRORS_MAX).map(listedError);
  if (errors.length > ERRORS_MAX) list.push(errors.length - ERRORS_MAX);
  return [
    { name: storedId, result },
    { name: storedId + ERRORS_SUFFIX, result: JSON.stringify(list) },
  ];
}

/** A replay reads the whole error, and `queue.history()` its name and message. */
function listedError(thrown: unknown): object {
  const encoded = encodeError(thrown, ENCODED_CHARACTERS_MAX);
  const { name, message } = (
    typeof encoded === 'object' ? { ...encoded } : { message: String(encoded) }
  ) as ListedError;
  return { name, message, [ENCODED]: encoded };
}
