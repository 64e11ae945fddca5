/** Basic UI components shared by all views. */
import { type Signal, useSignal } from '@preact/signals';
import type { ComponentChildren, ComponentProps } from 'preact';
import { members } from '../state/cluster.js';
import { local } from '../state/local.js';
import { session, tokenName } from '../state/session.js';
import { commandAt, type ShownCommand } from './command-text.js';
import { setting } from './hooks.js';

/** The props of a component that has children. */
export interface Parent {
  readonly children: ComponentChildren;
}

/** Displays a command that begins with `kvctl`. A click copies it, including the options that address this cluster. */
export function Command({ text }: { readonly text: string }) {
  const feedback = useSignal('');
  const { start, where, rest } = commandHere(text);
  const copy = async (): Promise<void> => {
    feedback.value = (await copyText(`${start}${where}${rest}`)) ? 'copied' : 'select it to copy it';
    setTimeout(setting(feedback, ''), 1500);
  };
  return (
    <Button class="command" title="Copy this command" onClick={() => void copy()}>
      <code>
        {start}
        {where !== '' && <span class="where">{where}</span>}
        {rest}
      </code>
      <span aria-live="polite">{feedback.value}</span>
    </Button>
  );
}

/** Returns false if the browser does not allow copying. Without TLS, `clipboard` is available only on localhost. */
async function copyText(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const field = document.createElement('textarea');
    field.value = text;
    document.body.append(field);
    field.select();
    const isCopied = document.execCommand('copy');
    field.remove();
    return isCopied;
  }
}

/** A word with its explanation, which shows on hover, focus and touch. */
export function Term({ children, help }: { readonly help: string } & Parent) {
  return (
    <span class="term" tabIndex={0} data-help={help}>
      {children}
      <span class="for-readers">: {help}</span>
    </span>
  );
}

export function Problem({ text }: { readonly text: string }) {
  return text === '' ? null : (
    <p class="problem" role="alert">
      {text}
    </p>
  );
}

export function Empty({ children }: Parent) {
  return <p class="empty">{children}</p>;
}

/** A sparkline of the latest values. */
export function Sparkline({ values, top }: { readonly values: readonly number[]; readonly top: number }) {
  const width = 72;
  const height = 20;
  const highest = Math.max(top, ...values);
  const points = values
    .map(
      (value, i) =>
        `${(i / Math.max(1, values.length - 1)) * width},${height - (value / highest) * (height - 2) - 1}`,
    )
    .join(' ');
  return (
    <svg class="curve" viewBox={`0 0 ${width} ${height}`} width={width} height={height} aria-hidden="true">
      <polyline points={points} />
    </svg>
  );
}

/** A button that does not submit its form. */
export function Button(props: ComponentProps<'button'>) {
  return <button type="button" {...props} />;
}

/** A text input with two-way binding to a signal. */
export function Field({ text, ...props }: { readonly text: Signal<string> } & ComponentProps<'input'>) {
  return (
    <input
      type="text"
      {...props}
      value={text.value}
      onInput={(event) => (text.value = event.currentTarget.value)}
    />
  );
}

interface SelectProps {
  readonly options: readonly string[];
  /** Called with the index of the selected option. */
  readonly onChoice: (index: number) => void;
  readonly label?: string;
}

export function Select({ options, onChoice, label }: SelectProps) {
  return (
    <select aria-label={label} onChange={(event) => onChoice(event.currentTarget.selectedIndex)}>
      {options.map((option) => (
        <option key={option}>{option}</option>
      ))}
    </select>
  );
}

/** A form whose submission is handled by the page, without navigation. */
export function Form({ onSend, ...props }: { readonly onSend: () => unknown } & ComponentProps<'form'>) {
  const submit = (event: Event): void => {
    event.preventDefault();
    onSend();
  };
  return <form {...props} onSubmit={submit} />;
}

/** Help text in a muted color. */
export function Help({ children }: Parent) {
  return <p class="help">{children}</p>;
}

/** Preformatted text. It may scroll, so it is focusable by keyboard. */
export function Verbatim({ kind = '', children }: { readonly kind?: string } & Parent) {
  return (
    <pre tabIndex={0} class={`value ${kind}`}>
      {children}
    </pre>
  );
}

/** The title of a side panel, with its Close link. */
export function SideTitle({ back, children }: { readonly back: string } & Parent) {
  return (
    <header class="title">
      <h2>{children}</h2>
      <a href={back}>Close</a>
    </header>
  );
}

/** Adds the options that make a displayed command connect to this page's cluster. */
function commandHere(command: string): ShownCommand {
  const addresses = members.value.map(({ address }) => address);
  return commandAt(command, {
    endpoints: addresses.length === 0 ? [location.host] : addresses,
    hasTls: location.protocol === 'https:',
    needsToken: session.value.phase === 'token-needed' || tokenName.value !== undefined,
    directory: local.value?.directory ?? '',
  });
}
