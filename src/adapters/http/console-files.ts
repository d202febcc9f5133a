/** Reads the files of the web console, which the build puts into `dist/console`. */
import { existsSync, readFile } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

export function readConsoleFile(name: string, done: (bytes: Uint8Array | null) => void): void {
  readFile(path.join(packageRoot(), 'dist', 'console', path.basename(name)), (error, bytes) =>
    done(error === null ? bytes : null),
  );
}

/** The root is higher above the built files than above the sources. */
function packageRoot(): string {
  let folder = path.dirname(fileURLToPath(import.meta.url));
  while (!existsSync(path.join(folder, 'proto', 'quorate')) && path.dirname(folder) !== folder)
    folder = path.dirname(folder);
  return folder;
}
