/** The side panel for one key in the key browser of kvd's web console: its value, the edit form, and its history. */
import { useSignal } from '@preact/signals';
import { useEffect, useMemo } from 'preact/hooks';
import { type Bytes, hexOf, isText, escapeForDisplay, textOf, toArray } from '../api/bytes.js';
import { endpointUrl, hasNoQuorum } from '../api/call.js';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { HelpText, ErrorMessage, SidePanelTitle, Preformatted } from '../ui/text.js';
import { shellQuote } from '../ui/command-text.js';
import { count, plural, formatBytes, formatDateTime } from '../ui/format.js';
import { setterOf, useAsyncTask, useLostFocus } from '../ui/hooks.js';
import { mayWrite } from '../state/session.js';
import { draftOf } from './drafts.js';
import { EditForm } from './edit-form.js';
import { type Confirmation, type Entry, readEntry } from './entry.js';
import { onChanges } from './watch-prefix.js';
import { HistoryList } from './history-view.js';
import { tokenizeJson } from './json-text.js';
import type { RestoreResult } from './restore-form.js';

/** Shows the key `name` at `revision`. Revision 0 means the current state, which is editable and updates live. */
export function KeyView({
  name,
  revision,
  closeHref,
}: {
  readonly name: Bytes;
  readonly revision: number;
  readonly closeHref: string;
}) {
  // Undefined while loading; null if the key does not exist.
  const entry = useSignal<Entry | null | undefined>(undefined);
  const { errorMessage, rerun } = useAsyncTask();
  // Incremented to read the key and its history again. Unrelated to the key's own `version`.
  const version = useSignal(0);
  // Reopen the editor if the user left an unsaved draft of this key.
  const isEditing = useSignal(revision === 0 && draftOf(name) !== undefined);
  const confirmation = useSignal<Confirmation | null>(null);
  const hasEdited = useSignal(false);
  const editButton = useLostFocus<HTMLButtonElement>([isEditing.value], hasEdited.value);
  useEffect(() => {
    rerun(async (signal) => {
      entry.value = await readEntry(name, revision, signal);
    });
  }, [version.value, hasNoQuorum.value, endpointUrl.value]);
  useEffect(
    () =>
      onChanges((change) => {
        // The open folder's watch reports the changes. Null means that changes may have been missed.
        if ((change === null || change.key === name) && revision === 0) reload();
      }),
    [],
  );
  const found = entry.value;
  const reload = (): void => {
    version.value += 1;
  };
  const onRestored = (result: RestoreResult): void => {
    const text = result.put > 0 ? 'The key was restored.' : 'The restore has deleted the key.';
    const modRevision = result.put > 0 ? result.revision : undefined;
    if (result.put + result.deleted > 0) confirmation.value = { text, modRevision };
    reload();
  };
  return (
    <article class="key">
      <SidePanelTitle closeHref={closeHref}>
        <LongName name={name} />
      </SidePanelTitle>
      <ErrorMessage text={errorMessage.value} />
      {found === undefined ? null : found === null ? (
        <HelpText>
          {revision === 0
            ? 'This key does not exist. It may be in the history.'
            : 'This key did not exist at that revision.'}
        </HelpText>
      ) : (
        <HelpText>
          {formatBytes(found.value.length)} · revision {count(found.modRevision)} · written{' '}
          {plural(found.version, 'time')}
          {found.lease && ` · expires with lease ${found.lease}`}
          {found.expiresMs !== undefined && ` · expires at ${formatDateTime(found.expiresMs)}`}
        </HelpText>
      )}
      {isEditing.value && found !== undefined ? (
        <EditForm
          name={name}
          entry={found}
          onDone={(outcome) => {
            confirmation.value = outcome;
            hasEdited.value = true;
            isEditing.value = false;
            reload();
          }}
          onConflict={reload}
        />
      ) : (
        <>
          {confirmation.value !== null && confirmation.value.modRevision === found?.modRevision && (
            <p class="done" role="status">
              {confirmation.value.text}
            </p>
          )}
          {found ? <ValueView value={found.value} /> : null}
          {revision === 0 && found !== undefined && mayWrite(name) && (
            <div class="actions">
              <Button ref={editButton} onClick={setterOf(isEditing, true)}>
                {found === null ? 'Create' : 'Edit'}
              </Button>
              {found !== null && <Command text={`kvctl get ${quoteKey(name)}`} />}
            </div>
          )}
        </>
      )}
      <h3>History</h3>
      <HistoryList range={{ by: 'key', name }} version={version.value} onRestored={onRestored} />
    </article>
  );
}

/** Formats a key as an argument of kvctl: quoted for the shell, or in hex if it is not printable text. */
function quoteKey(name: Bytes): string {
  const text = textOf(name);
  if (text === null || text !== escapeForDisplay(name)) return `--hex ${hexOf(name)}`;
  return shellQuote(text);
}

const NAME_SHOWN_MAX = 240;

/** The name of a key as a title. A long name is truncated until the user expands it. */
function LongName({ name }: { readonly name: Bytes }) {
  const isExpanded = useSignal(false);
  const text = escapeForDisplay(name);
  if (text.length <= NAME_SHOWN_MAX || isExpanded.value) return <>{text}</>;
  return (
    <>
      {text.slice(0, NAME_SHOWN_MAX)}…{' '}
      <Button class="small" onClick={setterOf(isExpanded, true)}>
        all {count(name.length)} bytes
      </Button>
    </>
  );
}

/** The number of characters shown until the user expands a value. More would make the page slow. */
const SHOWN_MAX = 100_000;
/** The number of bytes shown of a binary value. */
const HEX_SHOWN_MAX = 4_096;
/** Bytes per line of the hex dump. */
const HEX_LINE = 16;

/** Shows a value: JSON pretty-printed, other text verbatim, and binary data as hex. */
function ValueView({ value }: { readonly value: Bytes }) {
  const isExpanded = useSignal(false);
  const text = textOf(value);
  const download = (): void => {
    const url = URL.createObjectURL(new Blob([toArray(value)]));
    const link = document.createElement('a');
    link.href = url;
    link.download = 'value';
    link.click();
    URL.revokeObjectURL(url);
  };
  const save = <Button onClick={download}>Save as a file</Button>;
  if (value === '') return <HelpText>The value is empty.</HelpText>;
  if (text === null || !isText(value))
    return (
      <>
        <Preformatted>{hexLines(value)}</Preformatted>
        <HelpText>
          {formatBytes(value.length)} of binary data.{' '}
          {value.length > HEX_SHOWN_MAX && `Showing the first ${formatBytes(HEX_SHOWN_MAX)}. `}
          {save}
        </HelpText>
      </>
    );
  const isLong = text.length > SHOWN_MAX && !isExpanded.value;
  return (
    <>
      <Text text={isLong ? text.slice(0, SHOWN_MAX) : text} />
      {isLong && (
        <HelpText>
          Showing the beginning of {formatBytes(value.length)}.{' '}
          <Button onClick={setterOf(isExpanded, true)}>Show all</Button> {save}
        </HelpText>
      )}
    </>
  );
}

/** Shows a text value. JSON is highlighted, with a button that switches to the raw text. */
function Text({ text }: { readonly text: string }) {
  const json = useMemo(() => (text.length > SHOWN_MAX ? null : tokenizeJson(text)), [text]);
  const isRaw = useSignal(false);
  if (json === null) return <Preformatted>{text}</Preformatted>;
  return (
    <>
      <Preformatted kind="json">
        {isRaw.value
          ? text
          : json.map((token, i) => (
              <span key={i} class={token.kind}>
                {token.text}
              </span>
            ))}
      </Preformatted>
      <Button class="quiet small" onClick={setterOf(isRaw, !isRaw.value)}>
        {isRaw.value ? 'Formatted' : 'Raw'}
      </Button>
    </>
  );
}

/** Formats a hex dump: offset, hex bytes and ASCII. A full line of 16 bytes has 47 characters of hex. */
function hexLines(value: Bytes): string {
  const shown = value.slice(0, HEX_SHOWN_MAX);
  const lines: string[] = [];
  for (let i = 0; i < shown.length; i += HEX_LINE) {
    const part = shown.slice(i, i + HEX_LINE);
    const hex = hexOf(part, ' ');
    lines.push(
      `${i.toString(16).padStart(4, '0')}  ${hex.padEnd(47)}  ${part.replace(/[^\x20-\x7e]/g, '·')}`,
    );
  }
  return lines.join('\n');
}
