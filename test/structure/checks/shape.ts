/**
 * Checks each file's shape: a header comment, a limited length, a specific name, the glossary's terms, and no
 * leftovers.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

import { AVOIDED_WORDS, OUTSIDE_NAMES, type Place } from '../avoided-words.js';
import type { CheckResult } from './tree.js';
import { sourceFiles, syntaxOf } from './tree.js';

const LINES_MAX = 1200;
/** Catch-all names, and names that aren't kebab-case. */
const WRONG_FILE_NAME = /^(utils?|helpers?|common|misc|shared)\.ts$|[A-Z_]/;

/** For each place, a pattern that matches its avoided words between spaces, in singular or plural. */
const PATTERNS: Readonly<Record<Place, RegExp>> = {
  identifiers: patternOf('identifiers'),
  'file names': patternOf('file names'),
  comments: patternOf('comments'),
};

function patternOf(place: Place): RegExp {
  const words = Object.entries(AVOIDED_WORDS).filter(([, { forbiddenIn }]) => forbiddenIn.includes(place));
  return new RegExp(` (${words.map(([word]) => word).join('|')})(?:e?s)? `);
}

export function checkShape(tree: string): CheckResult {
  const files = sourceFiles(tree);
  return {
    files: files.length,
    problems: files.flatMap((file) =>
      checkFile(file, readFileSync(path.join(tree, file), 'utf8')).map((problem) => `${file}: ${problem}`),
    ),
  };
}

function checkFile(file: string, text: string): string[] {
  const problems: string[] = [];
  const lines = text.split('\n').length - 1;
  // test/structure/generated.test.ts proves that nothing in these directories is written by hand.
  if (lines > LINES_MAX && !file.includes('/generated/'))
    problems.push(`${lines} lines; the limit is ${LINES_MAX}, so split the file by subject`);
  if (!hasHeader(file, text)) problems.push('has no header comment that describes its purpose');
  const leftover = /\b(TODO|FIXME|XXX|HACK)\b/.exec(text);
  if (leftover) problems.push(`${leftover[0]}: finish the work, or document it instead`);
  if (WRONG_FILE_NAME.test(path.basename(file)))
    problems.push('name the file after its subject, in kebab-case');
  const avoided = avoidedAmong('file names', file.toLowerCase().split(/[^a-z0-9]+/));
  if (avoided !== null) problems.push(`the file name has ${avoided}`);
  return [...problems, ...checkComments(text), ...checkSyntax(file, text)];
}

/** A header is a comment at the top of the file, or a doc comment right below the imports. */
function hasHeader(file: string, text: string): boolean {
  const source = syntaxOf(file, text);
  const shebangEnd = ts.getShebang(text)?.length ?? 0;
  if ((ts.getLeadingCommentRanges(text, shebangEnd) ?? []).length > 0) return true;
  const first = source.statements.find((statement) => !ts.isImportDeclaration(statement));
  if (!first || first === source.statements[0]) return false;
  return (ts.getLeadingCommentRanges(text, first.getFullStart()) ?? []).some(({ pos }) =>
    text.startsWith('/**', pos),
  );
}

function checkSyntax(file: string, text: string): string[] {
  const problems = new Set<string>();
  const names = new Set(OUTSIDE_NAMES[file.replace(/^src\//, '')]);
  const visit = (node: ts.Node): void => {
    if (ts.isIdentifier(node) && !names.has(node.text)) {
      names.add(node.text);
      const avoided = avoidedAmong('identifiers', wordsOf(node.text));
      if (avoided !== null)
        problems.add(`${node.text} has ${avoided} (if another system defines it, list it in OUTSIDE_NAMES)`);
    }
    if (ts.isEnumDeclaration(node))
      problems.add(`enum ${node.name.text}: use a const object and a union type`);
    if (ts.isModuleDeclaration(node) && ts.isIdentifier(node.name))
      problems.add(`namespace ${node.name.text}: use a module`);
    if (ts.isExportAssignment(node) || node.kind === ts.SyntaxKind.DefaultKeyword) {
      if (!ts.isDefaultClause(node)) problems.add('default export: give it a name');
    }
    ts.forEachChild(node, visit);
  };
  visit(syntaxOf(file, text));
  return [...problems];
}

/** Comments are detected line by line, which is accurate enough here. */
function checkComments(text: string): string[] {
  const problems: string[] = [];
  text.split('\n').forEach((line, i) => {
    const comment = /^\s*(?:\/\*\*?|\*) (.*)|(?:^|\s)\/\/ (.*)/.exec(line);
    if (comment === null) return;
    const words = (comment[1] ?? comment[2] ?? '')
      .toLowerCase()
      .replaceAll(/(?<=[a-z])-(?=[a-z])/g, '')
      .replaceAll(/[^a-z0-9' ]+/g, ' , ')
      .split(/ +/);
    const avoided = avoidedAmong('comments', words);
    if (avoided !== null) problems.push(`line ${i + 1} says ${avoided}`);
  });
  return problems;
}

/** Returns the first avoided word in `words`, and what to write instead. */
function avoidedAmong(place: Place, words: readonly string[]): string | null {
  const word = PATTERNS[place].exec(` ${words.join(' ')} `)?.[1];
  return word === undefined ? null : `"${word}": instead, use ${AVOIDED_WORDS[word]?.instead}`;
}

/** `masterRegion` and `master_region` are two words each. */
function wordsOf(name: string): string[] {
  return name
    .replaceAll(/([a-z0-9])([A-Z])/g, '$1_$2')
    .toLowerCase()
    .split('_');
}
