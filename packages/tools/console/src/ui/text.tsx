/** Text components: terms with tooltips, error messages, empty states, help text and titles. */
import type { ComponentChildren } from 'preact';

/** The props of a component that has children. */
export interface ChildrenProps {
  readonly children: ComponentChildren;
}

/** A word with its explanation, which shows on hover, focus and touch. */
export function Term({ children, help }: { readonly help: string } & ChildrenProps) {
  return (
    <span class="term" tabIndex={0} data-help={help}>
      {children}
      <span class="visually-hidden">: {help}</span>
    </span>
  );
}

export function ErrorMessage({ text }: { readonly text: string }) {
  return text === '' ? null : (
    <p class="problem" role="alert">
      {text}
    </p>
  );
}

export function EmptyState({ children }: ChildrenProps) {
  return <p class="empty">{children}</p>;
}

/** Help text in a muted color. */
export function HelpText({ children }: ChildrenProps) {
  return <p class="help">{children}</p>;
}

/** Preformatted text. It may scroll, so it is focusable by keyboard. */
export function Preformatted({ kind = '', children }: { readonly kind?: string } & ChildrenProps) {
  return (
    <pre tabIndex={0} class={`value ${kind}`}>
      {children}
    </pre>
  );
}

/** The title of a side panel, with its Close link. */
export function SidePanelTitle({ closeHref, children }: { readonly closeHref: string } & ChildrenProps) {
  return (
    <header class="title">
      <h2>{children}</h2>
      <a href={closeHref}>Close</a>
    </header>
  );
}
