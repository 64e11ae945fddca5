// The configuration of VitePress. docs/site/lib/build.mjs stages the pages that it renders.
import { slug } from 'github-slugger';
import { defineConfig } from 'vitepress';
import { readContents } from '../lib/contents.mjs';
import { pageOf } from '../lib/pages.mjs';
import { search } from '../lib/search.mjs';

const base = process.env.KVD_SITE_BASE ?? '/';
const { guide, reference, internals } = readContents();

function sidebarOf(entries) {
  return entries.map(({ title, file, pages }) => ({
    text: title,
    ...(file && { link: `/${pageOf(file)}` }),
    ...(pages.length > 0 && { items: sidebarOf(pages) }),
  }));
}

export default defineConfig({
  title: 'kvd',
  description: 'A replicated log and key-value store on Multi-Paxos, written in TypeScript',
  lang: 'en-US',
  base,
  srcDir: 'dist/pages',
  cacheDir: 'dist/cache',
  head: [['link', { rel: 'icon', type: 'image/svg+xml', href: `${base}icon.svg` }]],
  // docs/site/lib/dead-links.mjs checks the links.
  ignoreDeadLinks: true,
  metaChunk: true,
  markdown: {
    // The manual is also read on GitHub, so its anchors and syntax are GitHub's.
    anchor: { slugify: slug },
    attrs: { disable: true },
    config(renderer) {
      renderer.disable('emoji');
      // Vue would evaluate {{ … }} in a code span.
      const renderCode = renderer.renderer.rules.code_inline;
      renderer.renderer.rules.code_inline = (...args) => renderCode(...args).replace('<code', '<code v-pre');
    },
  },
  // The search index is one large chunk, which is loaded when the search is first opened.
  vite: { build: { chunkSizeWarningLimit: 4_000, reportCompressedSize: false } },
  themeConfig: {
    logo: { src: '/icon.svg', alt: '' },
    nav: [
      { text: 'Guide', link: '/contents', activeMatch: '^/(contents|guide/|examples/)' },
      { text: 'Reference', link: '/reference/api/', activeMatch: '^/reference/' },
      { text: 'Internals', link: '/internals/', activeMatch: '^/internals/' },
      // A target makes the browser load the page, which VitePress's router does not know.
      { text: 'Playground', link: '/playground/', target: '_self' },
    ],
    sidebar: {
      '/reference/': sidebarOf(reference),
      '/internals/': sidebarOf(internals),
      '/': sidebarOf(guide),
    },
    outline: { level: [2, 3] },
    search,
  },
});
