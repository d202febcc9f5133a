/** Every reference to a page is a link, every link and anchor resolves, and the index leads to every page. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';

import { anchorsOf, linksOf, listPages, withoutCodeBlocks, withoutLinks } from '../../scripts/docs/pages.js';
import { clientPages } from '../../scripts/packages/client-pages.mjs';

const pages = listPages('.');
const read = (file: string): string => readFileSync(file, 'utf8');

const anchors = new Map<string, Set<string>>();

function hasAnchor(file: string, anchor: string): boolean {
  if (!anchors.has(file)) anchors.set(file, anchorsOf(read(file)));
  return anchors.get(file)?.has(anchor) === true;
}

function checkTarget({ file, anchor }: { file: string; anchor: string }): string[] {
  if (!existsSync(file)) return [`${file} doesn't exist`];
  const isFound = anchor === '' || (file.endsWith('.md') && hasAnchor(file, anchor));
  return isFound ? [] : [`${file} has no heading for #${anchor}`];
}

function checkPage(page: string, markdown: string): string[] {
  const links = linksOf(page, markdown);
  const unlinked = withoutLinks(withoutCodeBlocks(markdown)).match(/[\w./-]+\.md\b/g) ?? [];
  return [
    ...links.flatMap(checkTarget),
    ...links.filter(({ text }) => /\.md`?$/.test(text)).map(({ text }) => `${text} is not a title`),
    ...unlinked.map((name) => `${name} is not a link`),
  ];
}

describe('links', () => {
  it.each(pages)('resolve in %s', (page) => expect(checkPage(page, read(page))).toEqual([]));

  it('are reported if they are broken or missing', () => {
    const markdown = [
      '[fine](../README.md#quorate), [external](https://example.org/a.md), `a[b](c)`',
      '[a](nowhere.md), [b](../README.md#nowhere), [README.md](../README.md), `guides/sdk.md`',
      '```\n[in a code block](nowhere.md)\n```',
    ].join('\n');
    expect(checkPage('docs/page.md', markdown)).toEqual([
      "docs/nowhere.md doesn't exist",
      'README.md has no heading for #nowhere',
      'README.md is not a title',
      'guides/sdk.md is not a link',
    ]);
  });

  it('lead from the index to every page in docs/', () => {
    const index = 'docs/README.md';
    const listed = [index, ...linksOf(index, read(index)).map(({ file }) => file)];
    expect(pages.filter((page) => page.startsWith('docs/') && !listed.includes(page))).toEqual([]);
  });
});

describe("the client package's pages", () => {
  it('link only to each other', () => {
    const packed = clientPages(read, { version: '1.2.3' });
    const links = [...packed].flatMap(([page, text]) => linksOf(page, text));
    expect(packed.get('README.md')).toContain('[SDK guide](dist/docs/guides/sdk.md)');
    const resolves = (text: string | undefined, anchor: string): boolean =>
      text !== undefined && (anchor === '' || anchorsOf(text).has(anchor));
    expect(links.filter(({ file, anchor }) => !resolves(packed.get(file), anchor))).toEqual([]);
  });

  it("link to the release's pages once there is a public repository", () => {
    const repository = { url: 'git+https://example.org/a/b.git' };
    expect(clientPages(read, { version: '1.2.3', repository }).get('README.md')).toContain(
      '[SDK guide](https://example.org/a/b/blob/v1.2.3/docs/guides/sdk.md)',
    );
  });
});

it('messages and comments name pages and sections that exist', () => {
  const sources = ['src', 'console', 'chaos', 'proto', 'deploy', 'examples'].flatMap((directory) =>
    readdirSync(directory, { recursive: true, encoding: 'utf8' })
      .filter((name) => /\.(tsx?|mjs|proto|yml|json)$/.test(name))
      .map((name) => `${directory}/${name}`),
  );
  const problems = sources.flatMap((source) =>
    [...read(source).matchAll(/\b(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)]
      .flatMap(([, file = '', anchor = '']) => checkTarget({ file, anchor }))
      .map((problem) => `${source}: ${problem}`),
  );
  expect(problems).toEqual([]);
});
