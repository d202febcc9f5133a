/**
 * Bundles the test files of a run with esbuild and lets Node.js load the bundles directly. On its own, Vitest transforms more than a
 * thousand modules one by one and turns every use of an import into a getter call, which costs more than most tests do.
 * Code that several files share is in separate chunks, so each worker loads and optimizes it once.
 *
 * `vi.mock` does not work in bundled files. Pass a fake through a port instead.
 */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { SourceMap, type SourceMapPayload } from 'node:module';
import path from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build, type Plugin as EsbuildPlugin } from 'esbuild';
import type { Plugin } from 'vitest/config';

import { sourcesWithProbes } from '../../../scripts/coverage/probes.js';

/**
 * Bundles aren't in node_modules, because stack traces omit frames from there. The build deletes leftover directories with
 * this prefix.
 */
const DIRECTORY_PREFIX = path.resolve('dist', '.building-tests-');

/** A setup file imports this module, and must get the same instance as the tests. Vite's ids use forward slashes. */
const TABLE_MEMORY = path.resolve('test/support/table-memory.ts').replaceAll(path.sep, '/');

/** Gives each module the `import.meta` of its source file. In `npm run check -- coverage`, loads src/ with probes. */
const loadSources: EsbuildPlugin = {
  name: 'load-sources',
  setup(bundler) {
    const probed = process.env['QUORATE_TEST_COVERAGE'] === undefined ? null : sourcesWithProbes();
    bundler.onLoad({ filter: /\.(ts|mjs)$/ }, ({ path: filename }) => {
      const source = probed?.get(filename) ?? readFileSync(filename, 'utf8');
      if (!source.includes('import.meta'))
        return probed?.has(filename) ? { contents: source, loader: 'ts' } : undefined;
      const meta = { url: pathToFileURL(filename).href, dirname: path.dirname(filename), filename };
      return { contents: `const importMeta = ${JSON.stringify(meta)};${source}`, loader: 'ts' };
    });
  },
};

/**
 * Returns each file's bundle. If any file doesn't compile, returns no bundles, so that Vitest reports that file and
 * runs the others.
 */
async function bundle(files: readonly string[]): Promise<ReadonlyMap<string, string>> {
  mkdirSync(path.dirname(DIRECTORY_PREFIX), { recursive: true });
  const outdir = mkdtempSync(DIRECTORY_PREFIX);
  process.once('exit', () => rmSync(outdir, { recursive: true, force: true }));
  const isBuilt = await build({
    entryPoints: files.map((file, i) => ({ in: file, out: `test-${i}` })),
    outdir,
    bundle: true,
    splitting: true,
    platform: 'node',
    format: 'esm',
    target: 'node26',
    packages: 'external',
    define: { 'import.meta': 'importMeta' },
    plugins: [loadSources],
    sourcemap: 'linked',
    sourcesContent: false,
    logLevel: 'error',
  }).then(Boolean, () => false);
  return new Map(isBuilt ? files.map((file, i) => [file, path.join(outdir, `test-${i}.js`)]) : []);
}

export function bundledTests(): Plugin {
  let files: readonly string[] = [];
  let bundles: Promise<ReadonlyMap<string, string>> | null = null;
  return {
    name: 'bundled-tests',
    enforce: 'pre',
    config: () => ({ test: { server: { deps: { external: [/\/\.building-tests-/] } } } }),
    configureVitest({ vitest, project }) {
      // Watch mode needs Vitest's own module graph.
      if (vitest.config.watch) return;
      vitest.config.reporters.push({
        onTestRunStart(specifications) {
          files = specifications.filter((each) => each.project === project).map(({ moduleId }) => moduleId);
          files = [...files, TABLE_MEMORY];
        },
      });
    },
    async load(id) {
      if (!files.includes(id)) return null;
      const bundled = (await (bundles ??= bundle(files))).get(id);
      return bundled === undefined ? null : `export * from ${JSON.stringify(bundled)};`;
    },
  };
}

/** Maps the bundle positions in a stack trace to source positions. */
export function withSourcePositions(stack: string): string {
  const position = /(file:\/\/\S+\/\.building-tests-\S+\.js):(\d+):(\d+)/g;
  return stack.replace(position, (whole, url: string, line: string, column: string) => {
    const file = fileURLToPath(url);
    if (!existsSync(`${file}.map`)) return whole;
    const map = new SourceMap(JSON.parse(readFileSync(`${file}.map`, 'utf8')) as SourceMapPayload);
    const found = map.findEntry(Number(line) - 1, Number(column) - 1);
    if (!('originalSource' in found)) return whole;
    const source = path.resolve(path.dirname(file), found.originalSource);
    return `${source}:${found.originalLine + 1}:${found.originalColumn + 1}`;
  });
}
