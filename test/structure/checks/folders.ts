/** Sibling subfolders don't import each other in a cycle, so each can be read with only the ones below it. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

import type { CheckResult } from './tree.js';
import { sourceFiles } from './tree.js';

/** For each folder: the siblings that it imports, each with one import as an example. */
type SiblingImports = Map<string, Map<string, string>>;

export function checkFolders(tree: string): CheckResult {
  const files = sourceFiles(tree);
  const imports: SiblingImports = new Map();
  for (const file of files) {
    const { importedFiles } = ts.preProcessFile(readFileSync(path.join(tree, file), 'utf8'));
    for (const { fileName } of importedFiles)
      if (fileName.startsWith('.')) addImport(imports, file, path.posix.join(path.dirname(file), fileName));
  }
  return { files: files.length, problems: findCycles(imports) };
}

/** Records the import at the level where the two paths diverge, if both continue in a subfolder there. */
function addImport(imports: SiblingImports, from: string, to: string): void {
  const fromFolders = path.dirname(from).split('/');
  const toFolders = path.dirname(to).split('/');
  const depth = fromFolders.findIndex((name, i) => name !== toFolders[i]);
  if (depth === -1 || depth >= toFolders.length) return;
  const folder = fromFolders.slice(0, depth + 1).join('/');
  const siblings = imports.get(folder) ?? new Map<string, string>();
  imports.set(folder, siblings.set(toFolders.slice(0, depth + 1).join('/'), `${from} imports ${to}`));
}

function findCycles(imports: SiblingImports): string[] {
  const problems: string[] = [];
  const finished = new Set<string>();
  const visit = (folder: string, trail: readonly string[]): void => {
    if (trail.includes(folder)) {
      const cycle = [...trail.slice(trail.indexOf(folder)), folder];
      const examples = cycle.slice(1).map((to, i) => imports.get(cycle[i] ?? '')?.get(to));
      problems.push(`cycle ${cycle.join(' -> ')} (${examples.join('; ')})`);
    } else if (!finished.has(folder)) {
      for (const sibling of imports.get(folder)?.keys() ?? []) visit(sibling, [...trail, folder]);
      finished.add(folder);
    }
  };
  for (const folder of imports.keys()) visit(folder, []);
  return problems;
}
