/**
 * Generates `docs/reference/sdk-api.md` with TypeDoc. That needs more packages and takes a while, so the page ends with a
 * fingerprint of its inputs and its text, and TypeDoc runs only if the fingerprint is out of date.
 */
import { execSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { anchorsOf } from '../pages.js';
import { publicDeclarations } from './declarations.js';

export const SDK_PAGE = 'docs/reference/sdk-api.md';

const HERE = import.meta.dirname;
const ROOT = path.resolve(HERE, '../../..');
const OUT = '../../../build/sdk-api';
const FOOTER = /<!-- fingerprint: \w+ -->\n$/;

const HEAD = `# SDK API reference

This page lists everything that \`@quorate/client\` and \`quorate/client\` export. \`npm run docs\` generates it from the
types and docstrings. For an introduction and examples, see the [SDK guide](../guides/sdk.md).

Start with [\`connect\`](#connect), which returns a [\`CacheClient\`](#cacheclient). Calls reject with a
[\`QuorateError\`](#quorateerror), and the guide says [what to do about each code](../guides/sdk.md#handle-errors).

`;

/** The sections that repeat the signature above them, and those that only list parents or children. */
const SIGNATURE_PARTS = /(?:^#+ (?:Type Parameters|Parameters|Returns)\n(?:(?!#|\*\*\*).*\n)*)+/gm;
const RELATIVES = /^#+ (?:Inherited from|Overrides|Extended by)\n(?:(?!#|\*\*\*).*\n)*/gm;
/** Table rows that only repeat a field of the type in the row above. */
const NESTED_FIELDS = /^\| `\S+\.\w+\??` \|.* \| - \|\n/gm;
/** An item of the list under "Extends". */
const PARENT = /^- \[`(\w+)`\]\(#[\w-]+\)/gm;
const PROPERTIES = /(?<=^#### Properties\n\n)(\| Property .*\n\| -.*\n)((?:\|.*\n)+)/m;
const TYPE_LINK = /\[`(\w+)`\]\(#[\w-]+\)/g;

const read = (file: string): string => readFileSync(path.resolve(ROOT, file), 'utf8');

function withFingerprint(text: string): string {
  const hash = createHash('sha256').update(publicDeclarations(path.join(ROOT, 'src/roots/sdk.ts'), read));
  for (const file of ['package.json', 'typedoc.json', 'page.ts']) hash.update(read(path.join(HERE, file)));
  return `${text}<!-- fingerprint: ${hash.update(text).digest('hex').slice(0, 16)} -->\n`;
}

/** False if the SDK's public types or docstrings have changed, or the page was edited by hand. */
export function isSdkPageCurrent(): boolean {
  const page = read(SDK_PAGE);
  return page === withFingerprint(page.replace(FOOTER, ''));
}

/** Of a signature's parts, keeps only the links to their types. */
function shorten(markdown: string): string {
  return markdown
    .replaceAll(RELATIVES, '')
    .replaceAll(NESTED_FIELDS, '')
    .replaceAll(SIGNATURE_PARTS, (parts) => {
      const links = [...new Set(parts.match(TYPE_LINK))];
      return links.length === 0 ? '' : `Types: ${links.join(', ')}\n\n`;
    })
    .replaceAll(/^#+ (?:Call|Get) Signature\n\n|<a id="[\w-]+"><\/a> ?| +$/gm, '');
}

/** A property that a type takes unchanged from one that it extends is described only there. */
function withoutInherited(markdown: string): string {
  const sections = markdown.split(/^(?=### )/m);
  const sectionOf = (name: string): string => sections.find((text) => /^### (\w+)/.exec(text)?.[1] === name) ?? '';
  const shortened = sections.map((section) => {
    const parents = [...section.matchAll(PARENT)].map(([, name = '']) => sectionOf(name)).join('');
    return section.replace(PROPERTIES, (_, head: string, body: string) => {
      const rows = body.split(/(?<=\n)/);
      const own = rows.filter((row) => !parents.includes(row));
      const inherited = rows.filter((row) => !own.includes(row)).map((row) => /`.+?`/.exec(row)?.[0]);
      const parts = [
        own.length > 0 && head + own.join(''),
        inherited.length > 0 && `Inherited: ${inherited.join(', ')}\n`,
      ];
      return parts.filter(Boolean).join('\n');
    });
  });
  return shortened.join('');
}

/** TypeDoc and GitHub number repeated anchors differently. */
function withGitHubAnchors(markdown: string): string {
  const anchors = new Map<string, string | undefined>();
  for (const { 0: heading, 1: name = '', index } of markdown.matchAll(/^### (\w+).*$/gm))
    anchors.set(name, [...anchorsOf(markdown.slice(0, index) + heading)].at(-1));
  return markdown.replaceAll(TYPE_LINK, (link, name: string) =>
    anchors.has(name) ? `[\`${name}\`](#${anchors.get(name)})` : link,
  );
}

export function writeSdkPage(): void {
  const run = (command: string): void => void execSync(command, { cwd: HERE, stdio: 'inherit' });
  run('npm install --no-save --ignore-scripts --no-audit --no-fund');
  run(`node node_modules/typedoc/bin/typedoc --out ${OUT}`);
  const markdown = read(path.join(HERE, OUT, 'README.md'));
  rmSync(path.join(HERE, OUT), { recursive: true });
  writeFileSync(path.join(ROOT, SDK_PAGE), withFingerprint(`${HEAD}${withGitHubAnchors(withoutInherited(shorten(markdown))).trim()}\n\n`));
}
