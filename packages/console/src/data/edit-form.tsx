/** Changes a key: shows the difference before it saves, and saves only over what the reader saw. */
import { type Signal, useSignal } from '@preact/signals';
import { applyPatch, diffLines, structuredPatch } from 'diff';
import { useEffect, useMemo } from 'preact/hooks';
import { type Bytes, bytesOf, encoded, fromArray, isText, textOf, toArray } from '../api/bytes.js';
import { author, call, isRefusal, sentenceOf } from '../api/call.js';
import { ownerOf } from '../coordination/shared.js';
import { Button, Field, Form, Help, Problem, Verbatim } from '../parts/basics.js';
import { bytes as size } from '../parts/format.js';
import { setting, useAttempt } from '../parts/hooks.js';
import { tokenName } from '../state/session.js';
import type { Entry } from './entry.js';
import { editable, laidOut, whyNoJson } from './json-text.js';

interface EditFormProps {
  readonly name: Bytes;
  /** The key as it is now. */
  readonly entry: Entry | null;
  readonly onDone: () => void;
  /** Called when the key has changed and the page does not say so yet. */
  readonly onBehind: () => void;
}

export function EditForm({ name, entry, onDone, onBehind }: EditFormProps) {
  const draft = useMemo(() => draftOf(name), []);
  /** The key as the reader saw it. Only that may be replaced. */
  const seen = useSignal(draft === undefined ? entry : draft.seen);
  const stored = seen.value === null ? '' : (textOf(seen.value.value) ?? '');
  const form = useMemo(() => editable(stored), [stored]);
  const text = useSignal(draft?.text ?? form.text);
  const reason = useSignal(draft?.reason ?? '');
  const { problem, rerun } = useAttempt((error) => {
    if (!isRefusal(error, 'KVD_CONDITION_FALSE')) return sentenceOf(error);
    onBehind();
    return '';
  });
  const isReviewing = useSignal(false);
  /** What is in the file that takes the place of bytes that are no text; null: none was chosen. */
  const file = useSignal<Bytes | null>(null);
  const isBinary = seen.value !== null && !isText(seen.value.value);
  const isOutdated = entry?.modRevision !== seen.value?.modRevision;
  const guard = seen.value === null ? 'if_absent' : `if_revision=${seen.value.modRevision}`;
  // Both take long for a large value, so they wait until the typing is over.
  const edited = isReviewing.value ? bytesOf(form.save(text.value)) : '';
  const value = isBinary ? (file.value ?? seen.value?.value ?? '') : edited;
  const broken = isReviewing.value ? whyNoJson(stored, text.value) : '';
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
    const path = `/v1/kv?key=${encoded(name)}&${guard}`;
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
            // The second half of a double click would save what nobody has seen.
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

/** A browser takes seconds for each key in a longer field. */
const PART_LENGTH = 40_000;

/** A field for the text. A long one is edited part by part. */
function Editor({ text }: { readonly text: Signal<string> }) {
  const parts = useMemo(
    () => text.peek().match(new RegExp(`[^]{1,${PART_LENGTH}}.{0,1000}\\n?`, 'gu')) ?? [''],
    [],
  );
  const place = useSignal(0);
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
              value={place.value + 1}
              onChange={({ currentTarget: { value } }) =>
                (place.value = Math.min(parts.length, Math.max(1, Math.floor(Number(value)))) - 1)
              }
            />{' '}
            of {parts.length}
          </label>
          <input
            type="search"
            aria-label="Go to the part with"
            placeholder="Go to the part with…"
            onInput={({ currentTarget }) => (place.value = find(currentTarget.value))}
          />
        </div>
      )}
      <textarea
        aria-label="Value"
        rows={Math.min(24, (parts[place.value] ?? '').split('\n').length + 3)}
        spellcheck={false}
        value={parts[place.value]}
        onInput={({ currentTarget }) => {
          parts[place.value] = currentTarget.value;
          text.value = parts.join('');
        }}
      />
    </>
  );
}

// Texts that somebody has begun to edit and not saved. They are there when the reader comes back to their keys.

export interface Draft {
  readonly text: string;
  readonly reason: string;
  /** The key as it was when editing began. Only that may be replaced. */
  readonly seen: Entry | null;
}

const drafts = new Map<Bytes, Draft>();

const ask = (event: BeforeUnloadEvent): void => event.preventDefault();

export function draftOf(key: Bytes): Draft | undefined {
  return drafts.get(key);
}

/** Null: there is nothing to keep. While anything is kept, the browser asks before it leaves the page. */
function keepDraft(key: Bytes, draft: Draft | null): void {
  if (draft === null) drafts.delete(key);
  else drafts.set(key, draft);
  removeEventListener('beforeunload', ask);
  if (drafts.size > 0) addEventListener('beforeunload', ask);
}

/** Asks who makes a change, and why, for the history. */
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

/** How long the search for a difference may take. */
const COMPARE_MS = 1_000;
/** Unchanged lines that stay around a change. */
const AROUND = 3;
/** Of a longer change only both ends are shown. */
const CHANGED_MAX = 2_000;

/** What changes from one value to another, line by line. */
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
          lines.length > (kind === '' ? 2 * AROUND + 1 : CHANGED_MAX)
            ? [...lines.slice(0, AROUND), `… ${lines.length - 2 * AROUND} lines …`, ...lines.slice(-AROUND)]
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

/** The lines of a value. JSON is laid out first. Null: the value is no text. */
function linesOf(value: Bytes | null): string | null {
  if (value === null || value === '') return '';
  const text = textOf(value);
  if (text === null) return null;
  const lines = laidOut(text) ?? text;
  return lines.endsWith('\n') ? lines : `${lines}\n`;
}
