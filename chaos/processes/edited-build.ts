/**
 * Creates a standalone copy of the build with a few edits to the server. The server is bundled like the normal one,
 * because separate modules take twice as long to load.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const SERVER = path.join('roots', 'server.js');

/** `file` is relative to `src`. Only the server is affected, and not the CLI. */
export interface Edit {
  readonly file: string;
  /** The text to replace, which must occur exactly once in the file. */
  readonly from: string;
  readonly to: string;
}

/** Creates the build in `directory`, and returns the script to run. */
export function makeEditedBuild(directory: string, ...edits: readonly Edit[]): string {
  const built = path.join(directory, 'dist', 'src');
  mkdirSync(path.dirname(built), { recursive: true });
  cpSync('dist/src', built, { recursive: true });
  cpSync('package.json', path.join(directory, 'package.json'));
  for (const name of ['proto', 'node_modules']) symlinkSync(path.resolve(name), path.join(directory, name));
  for (const edit of edits) apply(edit, built);
  const bin = path.join(directory, 'dist', 'bin');
  cpSync('dist/bin', bin, {
    recursive: true,
    filter: (file) => path.basename(file) !== path.dirname(SERVER),
  });
  const bundle = ['scripts/packages/bundle-server.mjs', path.join(built, SERVER), path.join(bin, SERVER)];
  execFileSync(process.execPath, bundle);
  return path.join(bin, 'quorate.js');
}

function apply(edit: Edit, built: string): void {
  const text = edited(edit, built);
  const file = path.join(built, edit.file);
  rmSync(file); // don't overwrite it, because it may be a link
  writeFileSync(file, text);
}

/** Returns the file's edited text. Throws unless the text to replace occurs exactly once. */
export function edited({ file, from, to }: Edit, built = 'dist/src'): string {
  const text = readFileSync(path.join(built, file), 'utf8');
  if (text.split(from).length !== 2) throw new Error(`${file} must contain this text exactly once: ${from}`);
  return text.replace(from, () => to);
}
