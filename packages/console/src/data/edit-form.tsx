/** Changes a key: shows the difference before it saves, and saves only over what the reader saw. */
import { type Signal, useSignal } from '@preact/signals';
import { diffLines } from 'diff';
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
  const value = isBinary ? (file.value ?? seen.value?.value ?? '') : bytesOf(form.save(text.value));
  const broken = whyNoJson(stored, text.value);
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
        <textarea
          aria-label="Value"
          rows={Math.min(24, text.value.split('\n').length + 3)}
          spellcheck={false}
          value={text.value}
          onInput={({ currentTarget }) => {
            text.value = currentTarget.value;
          }}
        />
      )}
      <Problem
        text={
          broken === '' || !isReviewing.value
            ? ''
            : `This was JSON, and is none now. Programs may fail to read it. ${broken}`
        }
      />
      <NoteFields reason={reason} />
      <Problem text={problem.value} />
      {isOutdated && (
        <>
          <Problem
            text={`Somebody else ${entry === null ? 'deleted' : 'changed'} the key meanwhile. Saving would undo that.`}
          />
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

/** A difference of longer texts takes too long to find. */
const COMPARED_MAX = 60_000;
/** Unchanged lines that stay around a change. */
const AROUND = 3;

/** What changes from one value to another, line by line. */
export function Difference({
  before,
  after,
}: {
  readonly before: Bytes | null;
  readonly after: Bytes | null;
}) {
  const [old, now] = [linesOf(before), linesOf(after)];
  if (before === after) return <Help>Nothing changes.</Help>;
  if (old === null || now === null)
    return (
      <Help>
        {size(before?.length ?? 0)} before, {size(after?.length ?? 0)} after.
      </Help>
    );
  return (
    <Verbatim kind="difference">
      {diffLines(old, now).map(({ added, removed, value }, i) => {
        const [kind, mark] = added ? ['added', '+ '] : removed ? ['removed', '- '] : ['', '  '];
        const lines = value.replace(/\n$/, '').split('\n');
        const shown =
          kind === '' && lines.length > 2 * AROUND + 1
            ? [...lines.slice(0, AROUND), `… ${lines.length - 2 * AROUND} lines …`, ...lines.slice(-AROUND)]
            : lines;
        return (
          <span key={i} class={kind}>
            {shown.map((line) => `${mark}${line}\n`).join('')}
          </span>
        );
      })}
    </Verbatim>
  );
}

/** The lines of a value. JSON is laid out first. Null: the value is too long, or no text. */
function linesOf(value: Bytes | null): string | null {
  if (value === null || value === '') return '';
  const text = value.length > COMPARED_MAX ? null : textOf(value);
  if (text === null) return null;
  const lines = laidOut(text) ?? text;
  return lines.endsWith('\n') ? lines : `${lines}\n`;
}
