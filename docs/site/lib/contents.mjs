// Reads the tables of contents, which are the only lists of the manual's pages. Files are repository paths.
import fs from 'node:fs';
import path from 'node:path';
import { root } from '../../../scripts/lib/run.mjs';

const INTERNALS = 'docs/internals/README.md';

/**
 * Returns the sections of each part, as `{ title, pages: [{ title, file, topic, pages }] }`. A page that is the README of a
 * folder has the pages that it lists in turn.
 */
export function readContents() {
  const manual = sectionsOf('docs/README.md');
  const overview = { title: 'Overview', file: INTERNALS, topic: '', pages: [] };
  return {
    guide: manual.filter(({ title }) => title !== 'Reference'),
    reference: manual.filter(({ title }) => title === 'Reference'),
    internals: [{ title: 'Internals', pages: [overview] }, ...sectionsOf(INTERNALS)],
  };
}

/** Every page that is in the navigation. */
export function listedPages() {
  const below = ({ pages }) => pages.flatMap((page) => [page, ...below(page)]);
  return Object.values(readContents()).flat().flatMap(below);
}

/** The sections with a table of pages in the README's own folder or below it. */
function sectionsOf(readme) {
  const toPage = ([, title, target, topic]) => {
    const file = path.posix.join(path.posix.dirname(readme), target);
    const sections = target.endsWith('/README.md') ? sectionsOf(file) : [];
    return { title, file, topic, pages: sections.flatMap(({ pages }) => pages) };
  };
  return fs
    .readFileSync(path.join(root, readme), 'utf8')
    .split(/^(?=## )/m)
    .map((section) => ({
      title: /^## (.*)/.exec(section)?.[1],
      pages: [...section.matchAll(/^\| \[([^\]]+)\]\((\w[^)#]*\.md)\) \| (.*) \|$/gm)].map(toPage),
    }))
    .filter(({ pages }) => pages.length > 0);
}
