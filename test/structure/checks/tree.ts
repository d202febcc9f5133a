/**
 * The interface of a structural check: a function that takes a tree (a directory that contains `src/`) and returns how
 * many files it inspected and what is wrong. A check that inspected no files proves nothing, so that also counts as a
 * problem.
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

export interface CheckResult {
  readonly files: number;
  readonly problems: readonly string[];
}

export type StructureCheck = (tree: string) => CheckResult | Promise<CheckResult>;

/** Returns all of a tree's problems, or an empty list if there are none. */
export async function runCheck(check: StructureCheck, tree: string): Promise<readonly string[]> {
  const { files, problems } = await check(tree);
  return files > 0 ? problems : ['no file was checked', ...problems];
}

/** Returns the TypeScript files in `src/` or in some of its directories, as sorted paths relative to the tree's root. */
export function sourceFiles(tree: string, directories: readonly string[] = ['']): string[] {
  return directories
    .map((directory) => path.join('src', directory))
    .filter((directory) => existsSync(path.join(tree, directory)))
    .flatMap((directory) =>
      readdirSync(path.join(tree, directory), { recursive: true, encoding: 'utf8' }).map((name) =>
        path.join(directory, name).split(path.sep).join('/'),
      ),
    )
    .filter((file) => file.endsWith('.ts'))
    .sort();
}

/** Whether the file is in one of these directories of `src/`. '' stands for the files directly in `src/`. */
export function isIn(file: string, directories: readonly string[]): boolean {
  return directories.some((directory) =>
    directory === '' ? path.posix.dirname(file) === 'src' : file.startsWith(`src/${directory}/`),
  );
}

const syntaxTrees = new Map<string, ts.SourceFile>();

/** Parses a file. The result is cached, because parsing takes most of a check's time. */
export function syntaxOf(file: string, text: string): ts.SourceFile {
  const cached = syntaxTrees.get(file);
  if (cached?.text === text) return cached;
  const options = {
    languageVersion: ts.ScriptTarget.ES2025,
    jsDocParsingMode: ts.JSDocParsingMode.ParseNone,
  };
  const source = ts.createSourceFile(file, text, options, true);
  syntaxTrees.set(file, source);
  return source;
}

/** Frees the cached syntax trees, which would slow down garbage collection for the tests that run later. */
export function forgetSyntax(): void {
  syntaxTrees.clear();
}
