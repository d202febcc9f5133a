/**
 * Test files with what they import joined to few modules, for tests that compute for minutes: the test runner puts a function call
 * into every use of something imported, which costs the simulator a third of its speed. What files share is in modules
 * of its own, loaded and compiled once for each worker.
 */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { build } from 'esbuild';
import type { Plugin } from 'vite';

/** Not below node_modules: what lies there is loaded as it is, and failures would name lines of the joined modules. */
const CACHE = path.resolve('dist');
const SHARED = /^\.\/(joined-\w+\.js)$/;

/** For the test files in `folder` and below. */
export function joinedModules(folder: string): Plugin {
  const names = readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((name) =>
    name.endsWith('.test.ts'),
  );
  const files = new Set(names.map((name) => path.resolve(folder, name)));
  if (files.size === 0) throw new Error(`${folder} has no test files to join`);
  /** All joined modules lie side by side. */
  const nameOf = (file: string): string =>
    path.relative(folder, file).replaceAll(path.sep, '.').replace(/\.ts$/, '');
  let built: Promise<string> | null = null;

  const buildAll = async (): Promise<string> => {
    mkdirSync(CACHE, { recursive: true });
    const outdir = mkdtempSync(path.join(CACHE, '.building-tests-'));
    process.once('exit', () => rmSync(outdir, { recursive: true, force: true }));
    await build({
      entryPoints: [...files].map((file) => ({ in: file, out: nameOf(file) })),
      outdir,
      bundle: true,
      splitting: true,
      chunkNames: 'joined-[hash]',
      platform: 'node',
      format: 'esm',
      target: 'node20',
      packages: 'external',
      sourcemap: 'linked',
      logLevel: 'warning',
    });
    return outdir;
  };

  return {
    name: 'joined-modules',
    enforce: 'pre',
    async resolveId(source) {
      const [, shared] = SHARED.exec(source) ?? [];
      return shared === undefined || built === null ? null : path.join(await built, shared);
    },
    async load(id) {
      if (files.has(id)) {
        built ??= buildAll();
        return readBuilt(path.join(await built, `${nameOf(id)}.js`));
      }
      return built !== null && id.startsWith(await built) ? readBuilt(id) : null;
    },
  };
}

/** With where each line comes from, for the traces of failures. */
function readBuilt(file: string): { code: string; map: string } {
  const map = JSON.parse(readFileSync(`${file}.map`, 'utf8')) as { sources: string[] };
  map.sources = map.sources.map((source) => path.resolve(path.dirname(file), source));
  return { code: readFileSync(file, 'utf8'), map: JSON.stringify(map) };
}
