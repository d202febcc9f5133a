/** Checks each file's shape: a header comment, a limited length, a specific name, and no leftovers. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

import type { CheckResult } from './tree.js';
import { sourceFiles, syntaxOf } from './tree.js';

const LINES_MAX = 1200;
/** Catch-all names, and names that aren't kebab-case. */
const WRONG_FILE_NAME = /^(utils?|helpers?|common|misc|shared)\.ts$|[A-Z_]/;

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
  return [...problems, ...checkSyntax(file, text)];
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
  const visit = (node: ts.Node): void => {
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
