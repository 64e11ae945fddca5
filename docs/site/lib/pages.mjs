// Stages the Markdown pages of the site. The manual's links are written for the repository, where they also lead to
// examples, deployment files and directories. Each such target gets a page under files/, so that the site is complete
// without a link to any code host.
import fs from 'node:fs';
import path from 'node:path';
import { root } from '../../../scripts/lib/run.mjs';
import { listedPages } from './contents.mjs';

const { posix } = path;

const IMAGE = /\.(png|svg|jpe?g|gif|webp)$/;
/** Syntax highlighting, by file name extension. */
const LANGUAGES = {
  '.cjs': 'js',
  '.go': 'go',
  '.java': 'java',
  '.js': 'js',
  '.json': 'json',
  '.mjs': 'js',
  '.mts': 'ts',
  '.py': 'python',
  '.service': 'ini',
  '.sh': 'sh',
  '.ts': 'ts',
  '.yaml': 'yaml',
  '.yml': 'yaml',
};
/** Matches a code block, a comment, a code span or the target of a link. Only the last has the group `target`. */
const CODE_OR_LINK =
  /^ *(?<fence>`{3,})[\s\S]*?^ *\k<fence>$|<!--[\s\S]*?-->|(?<ticks>`+)[\s\S]*?\k<ticks>|\]\((?<target>[^)\s]+)\)/gm;

/** The staged page that shows a file or directory of the repository. */
export function pageOf(file) {
  if (file === 'docs' || file === 'docs/README.md') return 'contents.md';
  if (/^docs\/.*\.md$/.test(file)) return file.slice('docs/'.length).replace(/README\.md$/, 'index.md');
  return `files/${withoutDotFiles(file).replace(/\.md$/, '')}.md`;
}

/**
 * Writes the home page, the manual, and a page for everything that they link to into `directory`. Returns the files to
 * offer for download, as pairs of a repository path and a site path, and the problems found.
 */
export function stagePages(directory) {
  const listed = new Set(listedPages().map(({ file }) => file));
  const manual = fs
    .readdirSync(path.join(root, 'docs'), { recursive: true, encoding: 'utf8' })
    .map((name) => `docs/${name}`)
    .filter((file) => file.endsWith('.md') && !file.startsWith('docs/site/'));
  const problems = manual
    .filter((file) => file !== 'docs/README.md' && !listed.has(file))
    .map((file) => `${file} is missing from the navigation: add it to a table in the nearest README.md`);
  const downloads = [];
  // Iteration over a set also visits the files that are added meanwhile.
  const files = new Set(manual);

  const write = (name, content) => {
    fs.mkdirSync(path.dirname(path.join(directory, name)), { recursive: true });
    fs.writeFileSync(path.join(directory, name), content);
  };
  const siteLink = (source, target) => {
    if (/^([a-z]+:|#)/.test(target)) return target;
    const [relative, anchor] = target.split('#');
    const file = posix.join(posix.dirname(source), relative).replace(/\/$/, '');
    if (file.startsWith('..') || !fs.existsSync(path.join(root, file))) {
      problems.push(`${source} links to ${target}, which does not exist`);
      return '#';
    }
    if (IMAGE.test(file)) {
      write(`files/${file}`, fs.readFileSync(path.join(root, file)));
      return `/files/${file}`;
    }
    if (file !== 'docs') files.add(file);
    return `/${pageOf(file)}${anchor === undefined ? '' : `#${anchor}`}`;
  };
  const withSiteLinks = (source, markdown) =>
    markdown.replace(CODE_OR_LINK, (match, ...rest) => {
      const { target } = rest.at(-1);
      return target === undefined ? match : `](${siteLink(source, target)})`;
    });

  for (const file of files) {
    if (fs.statSync(path.join(root, file)).isDirectory()) {
      write(pageOf(file), withSiteLinks(`${file}/index.md`, directoryPage(file)));
    } else if (file.endsWith('.md')) {
      write(pageOf(file), withSiteLinks(file, read(file)));
    } else {
      const download = `downloads/${withoutDotFiles(file)}`;
      downloads.push([file, download]);
      write(pageOf(file), sourcePage(file, posix.relative(posix.dirname(pageOf(file)), download)));
    }
  }
  write('index.md', homePage());
  write('public/icon.svg', read('packages/tools/console/src/page/icon.svg'));
  return { downloads, problems };
}

/** The home page ends with the README's first program, which a test runs. */
function homePage() {
  const [program = ''] = /^```(?:js|ts)\n[\s\S]*?^```$/m.exec(read('README.md')) ?? [];
  return `${read('docs/site/home.md')}\n${program}\n`;
}

function directoryPage(directory) {
  const names = fs
    .readdirSync(path.join(root, directory))
    .filter((name) => !['dist', 'node_modules'].includes(name));
  return `# ${directory}\n\n${names.map((name) => `- [\`${name}\`](${name})`).join('\n')}\n`;
}

function sourcePage(file, downloadUrl) {
  const name = posix.basename(file);
  // Longer than any fence in the file itself.
  const fence = '`'.repeat(8);
  return `---
aside: false
prev: false
next: false
---

# ${name}

This is \`${file}\` in kvd's repository. <a href="${downloadUrl}" download="${name}">Download the file</a>.

${fence}${LANGUAGES[posix.extname(file)] ?? 'text'}
${read(file).trimEnd()}
${fence}
`;
}

/** VitePress and many web servers skip names that begin with a dot. */
function withoutDotFiles(file) {
  return file.replace(/(^|\/)\./g, '$1dot-');
}

function read(file) {
  return fs.readFileSync(path.join(root, file), 'utf8');
}
