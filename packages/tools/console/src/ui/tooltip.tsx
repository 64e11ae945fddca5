/**
 * The tooltip that explains a term on hover, focus and touch. One element serves all terms, and it is kept within the
 * viewport.
 */
import { useRef } from 'preact/hooks';
import { useAbortableEffect } from './hooks.js';

const GAP = 8;

export function Tooltip() {
  const tooltip = useRef<HTMLDivElement>(null);
  useAbortableEffect((signal) => {
    const hide = (): void => {
      if (tooltip.current !== null) tooltip.current.hidden = true;
    };
    const show = ({ target }: Event): void => {
      const term = target instanceof Element ? target.closest<HTMLElement>('[data-help]') : null;
      const text = term?.dataset['help'] ?? '';
      if (term === null || text === '' || tooltip.current === null) hide();
      else positionTooltip(tooltip.current, term, text);
    };
    const onKey = ({ key }: KeyboardEvent): void => {
      if (key === 'Escape') hide();
    };
    document.addEventListener('mouseover', show, { signal });
    document.addEventListener('focusin', show, { signal });
    document.addEventListener('keydown', onKey, { signal });
    document.addEventListener('scroll', hide, { signal, capture: true });
  }, []);
  return <div class="tooltip" ref={tooltip} hidden aria-hidden="true" />;
}

function positionTooltip(tooltip: HTMLDivElement, term: HTMLElement, text: string): void {
  tooltip.textContent = text;
  tooltip.hidden = false;
  const bounds = term.getBoundingClientRect();
  const { offsetWidth, offsetHeight } = tooltip;
  const isAbove = bounds.bottom + GAP + offsetHeight > innerHeight;
  const left = Math.min(Math.max(GAP, bounds.left), innerWidth - offsetWidth - GAP);
  tooltip.style.left = `${left}px`;
  tooltip.style.top = `${isAbove ? bounds.top - offsetHeight - GAP : bounds.bottom + GAP}px`;
}
