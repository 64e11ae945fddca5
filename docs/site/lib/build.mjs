// Builds the site: stages the manual as Markdown in docs/site/dist/pages, renders it with VitePress,
// adds the playground, and checks the links of the result.
import fs from 'node:fs';
import path from 'node:path';
import { build } from 'vitepress';
import { root } from '../../../scripts/lib/run.mjs';
import { findDeadLinks } from './dead-links.mjs';
import { stagePages } from './pages.mjs';

const site = path.join(root, 'docs/site');

/** Writes the site to the directory `out`. Resolves with a description of each problem that must fail the build. */
export async function buildSite({ base, out }) {
  // Pages must be below docs/site/, because the code that they are compiled to imports Vue from docs/site/node_modules.
  const pages = path.join(site, 'dist/pages');
  fs.rmSync(pages, { recursive: true, force: true });
  const { downloads, problems } = stagePages(pages);

  fs.rmSync(out, { recursive: true, force: true });
  process.env.KVD_SITE_BASE = base;
  await build(site, { outDir: out });
  for (const [from, to] of [['dist/playground', 'playground'], ['docs/deploy', 'deploy'], ...downloads])
    fs.cpSync(path.join(root, from), path.join(out, to), { recursive: true });

  return [...problems, ...findDeadLinks(out, base)];
}
