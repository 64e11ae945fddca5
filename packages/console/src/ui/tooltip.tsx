/**
 * The tooltip that explains a term on hover, focus and touch. One element serves all terms, and it is kept within the
 * viewport.
 */
import { useRef } from 'preact/hooks';
import { useUntilAborted } from './hooks.js';

const GAP = 8;

export function HelpBubble() {
  const bubble = useRef<HTMLDivElement>(null);
  useUntilAborted((signal) => {
    const hide = (): void => {
      if (bubble.current !== null) bubble.current.hidden = true;
    };
    const show = ({ target }: Event): void => {
      const word = target instanceof Element ? target.closest<HTMLElement>('[data-help]') : null;
      const text = word?.dataset['help'] ?? '';
      if (word === null || text === '' || bubble.current === null) hide();
      else placeBubble(bubble.current, word, text);
    };
    const onKey = ({ key }: KeyboardEvent): void => {
      if (key === 'Escape') hide();
    };
    document.addEventListener('mouseover', show, { signal });
    document.addEventListener('focusin', show, { signal });
    document.addEventListener('keydown', onKey, { signal });
    document.addEventListener('scroll', hide, { signal, capture: true });
  }, []);
  return <div class="tooltip" ref={bubble} hidden aria-hidden="true" />;
}

function placeBubble(bubble: HTMLDivElement, word: HTMLElement, text: string): void {
  bubble.textContent = text;
  bubble.hidden = false;
  const at = word.getBoundingClientRect();
  const { offsetWidth, offsetHeight } = bubble;
  const isAbove = at.bottom + GAP + offsetHeight > innerHeight;
  const left = Math.min(Math.max(GAP, at.left), innerWidth - offsetWidth - GAP);
  bubble.style.left = `${left}px`;
  bubble.style.top = `${isAbove ? at.top - offsetHeight - GAP : at.bottom + GAP}px`;
}
