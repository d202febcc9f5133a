/**
 * Runs a TypeScript program as one bundle: `node scripts/run-bundled.mjs FILE [ARGUMENTS]`. Use it for long-running
 * programs such as the simulator: tsx starts just as fast, but sets a closure's name every time it creates one. The
 * bundle is written under node_modules so that packages resolve, and deletes itself once it is loaded.
 */
import { mkdirSync, mkdtempSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { buildSync } from 'esbuild';

const REMOVE_ITSELF = `import { rmSync as removeBundle } from 'node:fs';
removeBundle(new URL('.', import.meta.url), { recursive: true });`;

// Remove this script from argv, so that the program sees only its own path and arguments.
process.argv.splice(1, 1);
const [, file] = process.argv;
const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));
const cache = path.join(root, 'node_modules', '.cache');
mkdirSync(cache, { recursive: true });
const outfile = path.join(mkdtempSync(path.join(cache, 'bundle-')), 'program.mjs');
buildSync({
  entryPoints: [file],
  outfile,
  bundle: true,
  platform: 'node',
  format: 'esm',
  target: 'node26',
  packages: 'external',
  sourcemap: 'inline',
  banner: { js: REMOVE_ITSELF },
  logLevel: 'warning',
});
process.setSourceMapsEnabled(true);
await import(pathToFileURL(outfile).href);
