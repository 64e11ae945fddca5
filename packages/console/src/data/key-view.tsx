/** The detail view of one key: its value, the edit form, and its history. */
import { useSignal } from '@preact/signals';
import { useEffect, useMemo } from 'preact/hooks';
import { type Bytes, hexOf, isText, shown, textOf, toArray } from '../api/bytes.js';
import { asked, isCutOff } from '../api/call.js';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { Help, Problem, SideTitle, Verbatim } from '../ui/text.js';
import { shellWord } from '../ui/command-text.js';
import { count, plural, bytes as size } from '../ui/format.js';
import { setting, useAsyncTask } from '../ui/hooks.js';
import { mayWrite } from '../state/session.js';
import { draftOf } from './drafts.js';
import { EditForm } from './edit-form.js';
import { type Entry, readEntry } from './entry.js';
import { onChanges } from './watch-prefix.js';
import { HistoryList } from './history-view.js';
import { readJson } from './json-text.js';

export function KeyView({
  name,
  then,
  back,
}: {
  readonly name: Bytes;
  readonly then: number;
  readonly back: string;
}) {
  const entry = useSignal<Entry | null | undefined>(undefined);
  const { problem, rerun } = useAsyncTask();
  const version = useSignal(0);
  const isEditing = useSignal(then === 0 && draftOf(name) !== undefined);
  useEffect(() => {
    rerun(async (signal) => {
      entry.value = await readEntry(name, then, signal);
    });
  }, [version.value, isCutOff.value, asked.value]);
  useEffect(
    () =>
      onChanges((change) => {
        if ((change === null || change.key === name) && then === 0) readAgain();
      }),
    [],
  );
  const found = entry.value;
  const readAgain = (): void => {
    version.value += 1;
  };
  return (
    <article class="key">
      <SideTitle back={back}>
        <LongName name={name} />
      </SideTitle>
      <Problem text={problem.value} />
      {found === undefined ? null : found === null ? (
        <Help>
          {then === 0
            ? 'This key does not exist. It may be in the history.'
            : 'This key did not exist at that revision.'}
        </Help>
      ) : (
        <Help>
          {size(found.value.length)} · revision {count(found.modRevision)} · written{' '}
          {plural(found.version, 'time')}
          {found.lease && ` · expires with lease ${found.lease}`}
        </Help>
      )}
      {isEditing.value && found !== undefined ? (
        <EditForm
          name={name}
          entry={found}
          onDone={() => {
            isEditing.value = false;
            readAgain();
          }}
          onBehind={readAgain}
        />
      ) : (
        <>
          {found ? <ValueView value={found.value} /> : null}
          {then === 0 && found !== undefined && mayWrite(name) && (
            <div class="actions">
              <Button onClick={setting(isEditing, true)}>{found === null ? 'Create' : 'Edit'}</Button>
              {found !== null && <Command text={`kvctl get ${quoted(name)}`} />}
            </div>
          )}
        </>
      )}
      <h3>History</h3>
      <HistoryList range={{ by: 'key', name }} version={version.value} />
    </article>
  );
}

/** Quotes the name for a shell. */
function quoted(name: Bytes): string {
  const text = textOf(name);
  if (text === null || text !== shown(name)) return `--hex ${hexOf(name)}`;
  return shellWord(text);
}

const NAME_SHOWN_MAX = 240;

/** The name of a key as a title. A long name is truncated until the user expands it. */
function LongName({ name }: { readonly name: Bytes }) {
  const isWhole = useSignal(false);
  const text = shown(name);
  if (text.length <= NAME_SHOWN_MAX || isWhole.value) return <>{text}</>;
  return (
    <>
      {text.slice(0, NAME_SHOWN_MAX)}…{' '}
      <Button class="small" onClick={setting(isWhole, true)}>
        all {count(name.length)} bytes
      </Button>
    </>
  );
}

/** More would make the page slow. */
const SHOWN_MAX = 100_000;
const HEX_SHOWN_MAX = 4_096;
const HEX_LINE = 16;

/** Shows a value: JSON pretty-printed, other text verbatim, and binary data as hex. */
function ValueView({ value }: { readonly value: Bytes }) {
  const isWhole = useSignal(false);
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
  if (value === '') return <Help>The value is empty.</Help>;
  if (text === null || !isText(value))
    return (
      <>
        <Verbatim>{hexLines(value)}</Verbatim>
        <Help>
          {size(value.length)} of binary data. {save}
        </Help>
      </>
    );
  const isLong = text.length > SHOWN_MAX && !isWhole.value;
  return (
    <>
      <Text text={isLong ? text.slice(0, SHOWN_MAX) : text} />
      {isLong && (
        <Help>
          Showing the beginning of {size(value.length)}.{' '}
          <Button onClick={setting(isWhole, true)}>Show all</Button> {save}
        </Help>
      )}
    </>
  );
}

function Text({ text }: { readonly text: string }) {
  const json = useMemo(() => (text.length > SHOWN_MAX ? null : readJson(text)), [text]);
  const isRaw = useSignal(false);
  if (json === null) return <Verbatim>{text}</Verbatim>;
  return (
    <>
      <Verbatim kind="json">
        {isRaw.value
          ? text
          : json.map((token, i) => (
              <span key={i} class={token.kind}>
                {token.text}
              </span>
            ))}
      </Verbatim>
      <Button class="quiet small" onClick={setting(isRaw, !isRaw.value)}>
        {isRaw.value ? 'Formatted' : 'Raw'}
      </Button>
    </>
  );
}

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
