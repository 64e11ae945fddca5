/**
 * The form for editing a key. It shows a diff before saving, and uses a conditional write so that it overwrites only
 * the version that the user saw.
 */
import { type Signal, useSignal } from '@preact/signals';
import { applyPatch, diffLines, structuredPatch } from 'diff';
import { useEffect, useMemo } from 'preact/hooks';
import { type Bytes, bytesOf, encoded, fromArray, isText, textOf, toArray } from '../api/bytes.js';
import { author, call, isRefusal, errorMessageOf } from '../api/call.js';
import { ownerOf } from '../coordination/shared.js';
import { Button, Field, Form, Help, Problem, Verbatim } from '../parts/basics.js';
import { bytes as size } from '../parts/format.js';
import { setting, useAsyncTask } from '../parts/hooks.js';
import { tokenName } from '../state/session.js';
import type { Entry } from './entry.js';
import { editable, prettyPrint, jsonSyntaxError } from './json-text.js';

interface EditFormProps {
  readonly name: Bytes;
  /** The key as it is now. */
  readonly entry: Entry | null;
  readonly onDone: () => void;
  /** Called when the key has changed on the server and the page does not reflect that yet. */
  readonly onBehind: () => void;
}

export function EditForm({ name, entry, onDone, onBehind }: EditFormProps) {
  const draft = useMemo(() => draftOf(name), []);
  /** The version of the key that the user saw. Only this version may be overwritten. */
  const seen = useSignal(draft === undefined ? entry : draft.seen);
  const stored = seen.value === null ? '' : (textOf(seen.value.value) ?? '');
  const form = useMemo(() => editable(stored), [stored]);
  const text = useSignal(draft?.text ?? form.text);
  const reason = useSignal(draft?.reason ?? '');
  const { problem, rerun } = useAsyncTask((error) => {
    if (!isRefusal(error, 'KVD_CONDITION_FALSE')) return errorMessageOf(error);
    onBehind();
    return '';
  });
  const isReviewing = useSignal(false);
  /** The contents of the uploaded file that replaces a binary value, or null if none has been selected. */
  const file = useSignal<Bytes | null>(null);
  const isBinary = seen.value !== null && !isText(seen.value.value);
  const isOutdated = entry?.modRevision !== seen.value?.modRevision;
  const precondition = seen.value === null ? 'if_absent' : `if_revision=${seen.value.modRevision}`;
  // Both are slow for a large value, so they are computed only in the review step, not while the user types.
  const edited = isReviewing.value ? bytesOf(form.save(text.value)) : '';
  const value = isBinary ? (file.value ?? seen.value?.value ?? '') : edited;
  const broken = isReviewing.value ? jsonSyntaxError(stored, text.value) : '';
  const theirs = isOutdated && !isBinary ? editable(textOf(entry?.value ?? '') ?? '').text : '';
  const merge = (): void => {
    const patch = structuredPatch('', '', form.text, text.value, '', '', { context: 1 });
    const merged = applyPatch(theirs, patch);
    if (merged === false)
      return void (problem.value = 'Both have changed the same lines. Take over by hand what is to stay.');
    [seen.value, text.value, isReviewing.value] = [entry, merged, true];
  };
  useEffect(() => {
    const isChanged = text.value !== form.text;
    keepDraft(name, isChanged ? { text: text.value, reason: reason.value, seen: seen.value } : null);
  }, [text.value, reason.value, seen.value]);
  const leave = (): void => {
    keepDraft(name, null);
    onDone();
  };
  const send = async (method: 'PUT' | 'DELETE'): Promise<void> => {
    const headers = { 'Kvd-Reason': bytesOf(reason.value) };
    const path = `/v1/kv?key=${encoded(name)}&${precondition}`;
    if (method === 'DELETE') await call(path, { method, headers });
    else
      await call(`${path}${seen.value === null ? '' : '&keep_lease'}`, {
        method,
        headers,
        body: toArray(value),
      });
    leave();
  };
  return (
    <Form
      class="edit"
      onSend={isReviewing.value ? () => rerun(() => send('PUT')) : setting(isReviewing, true)}
    >
      {ownerOf(name) !== '' && (
        <Problem
          text={`This key is a part of ${ownerOf(name)}. Programs rely on what it says: a change by hand can lose their work.`}
        />
      )}
      {draft !== undefined && <Help>This is your text from before. It is not saved yet.</Help>}
      {isReviewing.value ? (
        <Difference before={seen.value?.value ?? null} after={value} />
      ) : isBinary ? (
        <label class="reason">
          <span>This value is no text. A file can take its place.</span>
          <input
            type="file"
            onChange={({ currentTarget: { files } }) => {
              void files?.[0]?.arrayBuffer().then((bytes) => {
                file.value = fromArray(new Uint8Array(bytes));
              });
            }}
          />
        </label>
      ) : (
        <Editor text={text} />
      )}
      <Problem
        text={broken === '' ? '' : `This was JSON, and is none now. Programs may fail to read it. ${broken}`}
      />
      <NoteFields reason={reason} />
      <Problem text={problem.value} />
      {isOutdated && (
        <>
          <Problem
            text={`Somebody else ${entry === null ? 'deleted' : 'changed'} the key meanwhile. Saving would undo that.`}
          />
          {entry !== null && !isBinary && (
            <>
              <div class="three">
                {Object.entries({ 'When you began': form.text, Theirs: theirs, Yours: text.value }).map(
                  ([title, each]) => (
                    <div key={title}>
                      <h3>{title}</h3>
                      <Verbatim>{each.slice(0, PART_LENGTH)}</Verbatim>
                    </div>
                  ),
                )}
              </div>
              <Button onClick={merge}>Merge both changes</Button>
            </>
          )}
          <Button
            onClick={() => {
              seen.value = entry;
              isReviewing.value = true;
            }}
          >
            Compare with what is there now
          </Button>
        </>
      )}
      <div class="actions">
        <button
          type="submit"
          class="main"
          disabled={isReviewing.value && (isOutdated || value === seen.value?.value)}
          onClick={(event) => {
            // The second click of a double click would save before the user has seen the diff.
            if (event.detail > 1) event.preventDefault();
          }}
        >
          {!isReviewing.value ? 'See the difference' : broken === '' ? 'Save' : 'Save it all the same'}
        </button>
        <Button onClick={isReviewing.value ? setting(isReviewing, false) : leave}>
          {isReviewing.value ? 'Change more' : 'Leave it as it is'}
        </Button>
        {entry === null || isReviewing.value ? null : (
          <Button class="danger" disabled={isOutdated} onClick={() => rerun(() => send('DELETE'))}>
            Delete the key
          </Button>
        )}
      </div>
    </Form>
  );
}

/** In a longer text field, the browser takes seconds per keystroke. */
const PART_LENGTH = 40_000;

/** The text editor. A long text is edited one part at a time. */
function Editor({ text }: { readonly text: Signal<string> }) {
  const parts = useMemo(
    () => text.peek().match(new RegExp(`[^]{1,${PART_LENGTH}}.{0,1000}\\n?`, 'gu')) ?? [''],
    [],
  );
  const partIndex = useSignal(0);
  const find = (words: string): number =>
    Math.max(
      0,
      parts.findIndex((part) => part.includes(words)),
    );
  return (
    <>
      {parts.length > 1 && (
        <div class="actions">
          <label>
            Part{' '}
            <input
              type="number"
              min={1}
              max={parts.length}
              value={partIndex.value + 1}
              onChange={({ currentTarget: { value } }) =>
                (partIndex.value = Math.min(parts.length, Math.max(1, Math.floor(Number(value)))) - 1)
              }
            />{' '}
            of {parts.length}
          </label>
          <input
            type="search"
            aria-label="Go to the part with"
            placeholder="Go to the part with…"
            onInput={({ currentTarget }) => (partIndex.value = find(currentTarget.value))}
          />
        </div>
      )}
      <textarea
        aria-label="Value"
        rows={Math.min(24, (parts[partIndex.value] ?? '').split('\n').length + 3)}
        spellcheck={false}
        value={parts[partIndex.value]}
        onInput={({ currentTarget }) => {
          parts[partIndex.value] = currentTarget.value;
          text.value = parts.join('');
        }}
      />
    </>
  );
}

// Drafts: edits that have not been saved. They are restored when the user returns to the key.

export interface Draft {
  readonly text: string;
  readonly reason: string;
  /** The version of the key when editing began. Only this version may be overwritten. */
  readonly seen: Entry | null;
}

const drafts = new Map<Bytes, Draft>();

const confirmUnload = (event: BeforeUnloadEvent): void => event.preventDefault();

export function draftOf(key: Bytes): Draft | undefined {
  return drafts.get(key);
}

/**
 * Stores a draft, or discards it if `draft` is null. While any draft exists, the browser asks for confirmation before
 * leaving the page.
 */
function keepDraft(key: Bytes, draft: Draft | null): void {
  if (draft === null) drafts.delete(key);
  else drafts.set(key, draft);
  removeEventListener('beforeunload', confirmUnload);
  if (drafts.size > 0) addEventListener('beforeunload', confirmUnload);
}

/** Input fields for the author of a change and its reason, which the history records. */
export function NoteFields({ reason }: { readonly reason: Signal<string> }) {
  return (
    <>
      {tokenName.value === undefined && (
        <label class="reason">
          <span>Your name, for the history</span>
          <Field autocomplete="name" text={author} />
        </label>
      )}
      <label class="reason">
        <span>Why? The history will say so.</span>
        <Field text={reason} />
      </label>
    </>
  );
}

/** The time limit for computing a diff. */
const COMPARE_MS = 1_000;
/** The number of unchanged context lines shown around a change. */
const CONTEXT_LINES = 3;
/** For a change with more lines than this, only the beginning and the end are shown. */
const CHANGED_MAX = 2_000;

/** A line diff of two values. */
export function Difference({
  before,
  after,
}: {
  readonly before: Bytes | null;
  readonly after: Bytes | null;
}) {
  const changes = useMemo(() => {
    const [old, now] = [linesOf(before), linesOf(after)];
    return old === null || now === null ? undefined : diffLines(old, now, { timeout: COMPARE_MS });
  }, [before, after]);
  if (before === after) return <Help>Nothing changes.</Help>;
  if (changes === undefined)
    return (
      <Help>
        {size(before?.length ?? 0)} before, {size(after?.length ?? 0)} after.
      </Help>
    );
  return (
    <Verbatim kind="difference">
      {changes.map(({ added, removed, value }, i) => {
        const [kind, mark] = added ? ['added', '+ '] : removed ? ['removed', '- '] : ['', '  '];
        const lines = value.replace(/\n$/, '').split('\n');
        const shown =
          lines.length > (kind === '' ? 2 * CONTEXT_LINES + 1 : CHANGED_MAX)
            ? [
                ...lines.slice(0, CONTEXT_LINES),
                `… ${lines.length - 2 * CONTEXT_LINES} lines …`,
                ...lines.slice(-CONTEXT_LINES),
              ]
            : lines;
        return (
          <span key={i} class={kind}>
            {shown.map((line) => `${mark}${line.slice(0, PART_LENGTH)}\n`).join('')}
          </span>
        );
      })}
    </Verbatim>
  );
}

/** Returns the text to diff, with JSON pretty-printed. Returns null if the value is not text. */
function linesOf(value: Bytes | null): string | null {
  if (value === null || value === '') return '';
  const text = textOf(value);
  if (text === null) return null;
  const lines = prettyPrint(text) ?? text;
  return lines.endsWith('\n') ? lines : `${lines}\n`;
}
