/** Form controls: button, text field, select and form. */
import type { Signal } from '@preact/signals';
import type { ComponentProps } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

/** A button that does not submit its form. */
export function Button(props: ComponentProps<'button'>) {
  return <button type="button" {...props} />;
}

/** A text input with two-way binding to a signal. */
export function TextField({ text, ...props }: { readonly text: Signal<string> } & ComponentProps<'input'>) {
  const field = useRef<HTMLInputElement>(null);
  // A browser heeds `autofocus` only while the page loads.
  useLayoutEffect(() => {
    if (props.autofocus) field.current?.focus();
  }, []);
  return (
    <input
      ref={field}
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
  readonly onSelect: (index: number) => void;
  readonly label?: string;
}

export function Select({ options, onSelect, label }: SelectProps) {
  return (
    <select aria-label={label} onChange={(event) => onSelect(event.currentTarget.selectedIndex)}>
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
