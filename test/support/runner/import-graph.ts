/** Finds a source file's transitive imports. Type-only imports are ignored, because they don't exist at run time. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

const PARSING = { languageVersion: ts.ScriptTarget.ES2025, jsDocParsingMode: ts.JSDocParsingMode.ParseNone };

/**
 * The modules that the file loads with `import` or `export … from`, and with dynamic `import()` if `withLater` is set.
 */
function loadedBy(file: string, withLater: boolean): string[] {
  const text = readFileSync(file, 'utf8');
  const later = withLater ? [...text.matchAll(/\bimport\(\s*['"]([^'"]+)/g)] : [];
  const names = later.map(([, name]) => name ?? '');
  for (const statement of ts.createSourceFile(file, text, PARSING).statements) {
    const isImport =
      ts.isImportDeclaration(statement) &&
      statement.importClause?.phaseModifier !== ts.SyntaxKind.TypeKeyword;
    const isExport = ts.isExportDeclaration(statement) && !statement.isTypeOnly;
    if (!isImport && !isExport) continue;
    const { moduleSpecifier } = statement;
    if (moduleSpecifier !== undefined) names.push((moduleSpecifier as ts.StringLiteral).text);
  }
  return names;
}

/**
 * Returns every file and package name that `root` loads, except for Node.js built-in modules. If `withLater` is false,
 * dynamic imports are omitted.
 */
export function graphOf(root: string, withLater = true): Set<string> {
  const found = new Set([root]);
  // Iterating over a set also visits the elements that are added during the iteration.
  for (const file of found) {
    if (!file.endsWith('.ts')) continue;
    for (const name of loadedBy(file, withLater)) {
      if (name.startsWith('.'))
        found.add(path.posix.join(path.posix.dirname(file), name.replace(/\.js$/, '.ts')));
      else if (!name.startsWith('node:')) found.add(name);
    }
  }
  return found;
}
