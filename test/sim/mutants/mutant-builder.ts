/** Bundles attempt.ts with a mutant's edits. The source files aren't changed. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { context, type BuildContext, type Plugin } from 'esbuild';
import { plant, type Edit } from './mutant.js';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
/** Bundles are under node_modules, so that they can import packages. */
const CACHE = path.join(ROOT, 'node_modules', '.cache');

/** Builds one mutant at a time. After the first build, only the edited files are parsed again. */
export class MutantBuilder {
  private readonly directory: string;
  private readonly bundler: Promise<BuildContext>;
  /** The edited sources of the current build, by absolute path. An entry is removed when the bundler reads it. */
  private readonly edited = new Map<string, string>();

  constructor() {
    mkdirSync(CACHE, { recursive: true });
    this.directory = mkdtempSync(path.join(CACHE, 'mutant-'));
    const edits: Plugin = {
      name: 'edits',
      setup: (build) =>
        build.onLoad({ filter: /\.ts$/ }, ({ path: file }) => {
          const contents = this.edited.get(file);
          this.edited.delete(file);
          return contents === undefined ? undefined : { contents, loader: 'ts' };
        }),
    };
    this.bundler = context({
      entryPoints: [path.join(ROOT, 'test/sim/mutants/attempt.ts')],
      outdir: this.directory,
      outExtension: { '.js': '.mjs' },
      bundle: true,
      splitting: true,
      platform: 'node',
      format: 'esm',
      target: 'node26',
      packages: 'external',
      plugins: [edits],
      logLevel: 'error',
    });
  }

  /** Returns the path of the program, which is valid until the next build. Throws if an edit can't be applied. */
  async build(edits: readonly Edit[]): Promise<string> {
    for (const edit of edits) {
      const file = path.join(ROOT, edit.file);
      this.edited.set(file, plant(this.edited.get(file) ?? readFileSync(file, 'utf8'), edit));
    }
    await (await this.bundler).rebuild();
    if (this.edited.size > 0) throw new Error(`no arena imports ${[...this.edited.keys()].join(', ')}`);
    return path.join(this.directory, 'attempt.mjs');
  }

  async close(): Promise<void> {
    await (await this.bundler).dispose();
    rmSync(this.directory, { recursive: true, force: true });
  }
}
