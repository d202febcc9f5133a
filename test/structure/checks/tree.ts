/**
 * The interface of a structural check: a function that takes a tree (a folder that contains `src/`) and returns how
 * many files it inspected and what is wrong. A check that inspected no files proves nothing, so that also counts as a
 * problem.
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';

export interface CheckResult {
  readonly files: number;
  readonly problems: readonly string[];
}

export type StructureCheck = (tree: string) => CheckResult | Promise<CheckResult>;

/** Returns all of a tree's problems, or an empty list if there are none. */
export async function judge(check: StructureCheck, tree: string): Promise<readonly string[]> {
  const { files, problems } = await check(tree);
  return files > 0 ? problems : ['no file was checked', ...problems];
}

/** Returns the TypeScript files in `src/` or in some of its folders, as sorted paths relative to the tree's root. */
export function sourceFiles(tree: string, folders: readonly string[] = ['']): string[] {
  return folders
    .map((folder) => path.join('src', folder))
    .filter((folder) => existsSync(path.join(tree, folder)))
    .flatMap((folder) =>
      readdirSync(path.join(tree, folder), { recursive: true, encoding: 'utf8' }).map((name) =>
        path.join(folder, name).split(path.sep).join('/'),
      ),
    )
    .filter((file) => file.endsWith('.ts'))
    .sort();
}

/** The top-level folder in `src/` that contains the file, or '' for a file directly in `src/`. */
export function folderOf(file: string): string {
  const parts = file.split('/');
  return parts.length > 2 ? (parts[1] ?? '') : '';
}
