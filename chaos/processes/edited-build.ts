/** A copy of what is built, with a few places edited, as a program of its own. */
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';

/** `file`: below `src`. */
export interface Edit {
  readonly file: string;
  /** Stands there exactly once. */
  readonly from: string;
  readonly to: string;
}

/** Makes it in a folder; returns the script to run. */
export function makeEditedBuild(folder: string, ...edits: readonly Edit[]): string {
  const built = path.join(folder, 'dist', 'src');
  mkdirSync(path.dirname(built), { recursive: true });
  cpSync('dist/src', built, { recursive: true });
  cpSync('package.json', path.join(folder, 'package.json'));
  for (const name of ['proto', 'node_modules']) symlinkSync(path.resolve(name), path.join(folder, name));
  for (const edit of edits) apply(edit, built);
  return path.join(built, 'quorate.js');
}

function apply(edit: Edit, built: string): void {
  const text = edited(edit, built);
  const file = path.join(built, edit.file);
  rmSync(file); // not written over: it may be a link
  writeFileSync(file, text);
}

/** The file with its edit; throws where what is to be replaced does not stand there exactly once. */
export function edited({ file, from, to }: Edit, built = 'dist/src'): string {
  const text = readFileSync(path.join(built, file), 'utf8');
  if (text.split(from).length !== 2) throw new Error(`${file} does not have exactly once: ${from}`);
  return text.replace(from, () => to);
}
