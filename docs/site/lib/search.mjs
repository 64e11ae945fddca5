// Indexing and ranking for the site's full-text search, which MiniSearch runs in the browser. VitePress sends the
// functions in `options` and `searchOptions` to the browser as source text, so they must not refer to anything outside
// themselves.
import { listedPages } from './contents.mjs';
import { pageOf } from './pages.mjs';

const topics = new Map(listedPages().map(({ file, topic }) => [pageOf(file), topic]));

export const search = {
  provider: 'local',
  options: {
    detailedView: true,
    _render: renderForIndex,
    miniSearch: {
      options: { tokenize, processTerm },
      searchOptions: {
        combineWith: 'AND',
        // A short word is one typo away from many unrelated words.
        fuzzy: (term) => (term.length > 5 ? 0.2 : false),
        prefix: (term, index, terms) => index === terms.length - 1,
        weights: { fuzzy: 0.2, prefix: 0.2 },
        boost: { title: 4, text: 1, titles: 1 },
        boostDocument,
      },
    },
  },
};

/** Indexes a page's topic from the table of contents with its introduction. Pages that no table lists are left out. */
function renderForIndex(markdown, env, renderer) {
  const topic = topics.get(env.relativePath);
  if (topic === undefined) return '';
  return renderer.render(
    markdown.replace(/^# .*$/m, (title) => `${title}\n\n${topic}\n`),
    env,
  );
}

/** Splits `kv.put(` and `ttl=5` into their words, but keeps names such as `KVD_TIMEOUT` whole. */
function tokenize(text) {
  return text.split(/[^\p{L}\p{N}_]+/u);
}

/** Ignores case and plurals. */
function processTerm(term) {
  return term
    .toLowerCase()
    .replace(/(?<=\w{2})ies$/, 'y')
    .replace(/(?<=ch|sh|ss|x)es$/, '')
    .replace(/(?<=\w{2}[^siu])s$/, '');
}

/** The guide ranks above the reference, and a page about a subject above a section about it. The internals come last. */
function boostDocument(id, term, section) {
  const weights = { guide: 1, reference: 0.5, examples: 0.5, api: 0.25, internals: 0.001 };
  const folder = id.split('#')[0].split('/').at(-2);
  const isIntroduction = section.titles.length === 0;
  return (weights[folder] ?? 1) * (isIntroduction ? 2 : 1);
}
