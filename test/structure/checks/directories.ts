/** Sibling subdirectories don't import each other in a cycle, so each can be read with only the ones below it. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

import type { CheckResult } from './tree.js';
import { sourceFiles } from './tree.js';

/** For each directory: the siblings that it imports, each with one import as an example. */
type SiblingImports = Map<string, Map<string, string>>;

export function checkDirectories(tree: string): CheckResult {
  const files = sourceFiles(tree);
  const imports: SiblingImports = new Map();
  for (const file of files) {
    const { importedFiles } = ts.preProcessFile(readFileSync(path.join(tree, file), 'utf8'));
    for (const { fileName } of importedFiles)
      if (fileName.startsWith('.')) addImport(imports, file, path.posix.join(path.dirname(file), fileName));
  }
  return { files: files.length, problems: findCycles(imports) };
}

/** Records the import at the level where the two paths diverge, if both continue in a subdirectory there. */
function addImport(imports: SiblingImports, from: string, to: string): void {
  const fromDirectories = path.dirname(from).split('/');
  const toDirectories = path.dirname(to).split('/');
  const depth = fromDirectories.findIndex((name, i) => name !== toDirectories[i]);
  if (depth === -1 || depth >= toDirectories.length) return;
  const directory = fromDirectories.slice(0, depth + 1).join('/');
  const siblings = imports.get(directory) ?? new Map<string, string>();
  imports.set(directory, siblings.set(toDirectories.slice(0, depth + 1).join('/'), `${from} imports ${to}`));
}

function findCycles(imports: SiblingImports): string[] {
  const problems: string[] = [];
  const finished = new Set<string>();
  const visit = (directory: string, trail: readonly string[]): void => {
    if (trail.includes(directory)) {
      const cycle = [...trail.slice(trail.indexOf(directory)), directory];
      const examples = cycle.slice(1).map((to, i) => imports.get(cycle[i] ?? '')?.get(to));
      problems.push(`cycle ${cycle.join(' -> ')} (${examples.join('; ')})`);
    } else if (!finished.has(directory)) {
      for (const sibling of imports.get(directory)?.keys() ?? []) visit(sibling, [...trail, directory]);
      finished.add(directory);
    }
  };
  for (const directory of imports.keys()) visit(directory, []);
  return problems;
}
