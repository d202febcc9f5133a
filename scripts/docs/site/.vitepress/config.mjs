/** The site's settings. The Markdown is written for GitHub, so anchors, README pages and diagrams work as they do there. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { defineConfig } from 'vitepress';

import { linksOf, resolveLink, slugOf } from '../../pages.ts';

const INDEX = 'docs/README.md';
const sourceUrl = process.env.DOCS_SOURCE_URL?.replace(/\/$/, '');

const asIndex = (file) => file.replace(/README\.md(?=#|$)/, 'index.md');

/** Each section of the index page is a group, and the first link of each list item is a page. */
const sidebar = readFileSync(path.join('pages', INDEX), 'utf8')
  .split(/^## /m)
  .slice(1)
  .map((section) => ({
    text: section.split('\n')[0],
    collapsed: false,
    items: (section.match(/^- .*/gm) ?? []).map((item) => {
      const [{ text, file, anchor }] = linksOf(INDEX, item);
      return { text, link: `/${asIndex(file)}${anchor === '' ? '' : `#${anchor}`}` };
    }),
  }))
  .filter(({ items }) => items.length > 0);

/** Source files are not part of the site, so links to them go to the repository, or become plain text. */
function rewriteLinks({ tokens, env }) {
  let isPlainText = false;
  for (const token of tokens.flatMap(({ children }) => children ?? [])) {
    if (token.type === 'link_open') {
      const link = resolveLink(env.relativePath ?? '', token.attrGet('href'));
      const isSource = link !== null && !link.file.endsWith('.md');
      token.attrSet('href', isSource ? `${sourceUrl}/${link.file}` : asIndex(token.attrGet('href')));
      isPlainText = isSource && !sourceUrl;
    }
    if (isPlainText && token.type.startsWith('link_')) Object.assign(token, { type: 'text', content: '' });
  }
}

function extendMarkdown(markdown) {
  markdown.core.ruler.push('links', rewriteLinks);
  const { fence, code_inline: inlineCode } = markdown.renderer.rules;
  markdown.renderer.rules.fence = (tokens, at, ...rest) =>
    tokens[at].info === 'mermaid'
      ? `<Diagram source="${encodeURIComponent(tokens[at].content)}" />`
      : fence(tokens, at, ...rest);
  // Vue would evaluate {{ }} in inline code.
  markdown.renderer.rules.code_inline = (...args) => inlineCode(...args).replace('<code', '<code v-pre');
}

/** VitePress copies the source of these functions to the browser, so they can't use anything else in this file. */
const miniSearch = {
  options: {
    /**
     * Drops filler words, which would match almost every section as prefixes. A heading or a query (which has no `field`)
     * also counts as one phrase, so that the section with exactly that heading ranks first.
     */
    tokenize: (text, field) => {
      const words = text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];
      const terms = words.filter((word) => !/^(a|an|the|of|to|do|i|how)$/.test(word));
      return terms.length > 1 && (field ?? 'title') === 'title' ? [...terms, words.join(' ')] : terms;
    },
  },
  searchOptions: {
    /** Ranks the pages for users above the pages for contributors. */
    boostDocument: (url) => (/\/(decisions|internals)\/|CHANGELOG/.test(url) ? 0.5 : 1),
  },
};

export default defineConfig({
  title: 'Quorate',
  description: 'A sharded key-value cache that speaks the Redis protocol and replicates every write with Raft.',
  srcDir: 'pages',
  outDir: '../../../build/docs-site',
  rewrites: asIndex,
  ignoreDeadLinks: 'localhostLinks',
  markdown: { anchor: { slugify: slugOf }, attrs: { disable: true }, config: extendMarkdown },
  vite: { build: { chunkSizeWarningLimit: 4000 } },
  themeConfig: {
    nav: [{ text: 'All pages', link: `/${asIndex(INDEX)}`, activeMatch: '^/docs/$' }],
    sidebar,
    outline: [2, 3],
    search: { provider: 'local', options: { detailedView: true, miniSearch } },
  },
});
