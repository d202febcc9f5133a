/** The Markdown pages of the repository, with their links and anchors. The link check and the site both use this. */
import { readdirSync } from 'node:fs';
import path from 'node:path';

export interface Link {
  readonly text: string;
  /** The path from the repository's root. */
  readonly file: string;
  /** Without `#`; empty if the link has none. */
  readonly anchor: string;
}

const CODE_BLOCK = /^ *```[^]*?^ *```/gm;
const LINK = /\[((?:[^[\]]|\[[^\]]*\])*)\]\(([^)\s]+)\)/g;
const EXTERNAL = /^[a-z]+:/;

/** Returns the paths of all pages, relative to `root`. */
export function listPages(root: string): string[] {
  const nested = ['docs', 'examples', 'proto', 'deploy'].flatMap((directory) =>
    readdirSync(path.join(root, directory), { recursive: true, encoding: 'utf8' }).map(
      (name) => `${directory}/${name.replaceAll(path.sep, '/')}`,
    ),
  );
  return [...readdirSync(root), ...nested]
    .filter((name) => name.endsWith('.md') && !/\/(node_modules|dist)\//.test(name))
    .sort();
}

/** Replaces code blocks with empty lines, so that line numbers stay the same. */
export function withoutCodeBlocks(markdown: string): string {
  return markdown.replaceAll(CODE_BLOCK, (block) => block.replaceAll(/[^\n]/g, ''));
}

export function withoutLinks(markdown: string): string {
  return markdown.replaceAll(LINK, '');
}

/** Resolves the target of a link on `page`. Returns null for a link to another site. */
export function resolveLink(page: string, target: string): Omit<Link, 'text'> | null {
  if (EXTERNAL.test(target)) return null;
  const [file = '', anchor = ''] = target.split('#');
  return { file: file === '' ? page : path.posix.join(path.posix.dirname(page), file), anchor };
}

/** The page's links and images within the repository. */
export function linksOf(page: string, markdown: string): Link[] {
  const prose = withoutCodeBlocks(markdown).replaceAll(/`[^`]*`/g, (code) => code.replaceAll('](', ''));
  return [...prose.matchAll(LINK)].flatMap(([, text = '', target = '']) => {
    const link = resolveLink(page, target);
    return link === null ? [] : [{ text, ...link }];
  });
}

/** The anchor that GitHub gives a heading. */
export function slugOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N}_ -]/gu, '')
    .replaceAll(' ', '-');
}

export function anchorsOf(markdown: string): Set<string> {
  const anchors = new Set<string>();
  for (const [, heading = ''] of withoutCodeBlocks(markdown).matchAll(/^#+ (.*)$/gm)) {
    const slug = slugOf(heading.replaceAll(LINK, '$1').trim());
    let anchor = slug;
    for (let repeat = 1; anchors.has(anchor); repeat++) anchor = `${slug}-${repeat}`;
    anchors.add(anchor);
  }
  return anchors;
}
