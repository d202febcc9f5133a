/** `npm run docs -- site`: builds a static site with search from the Markdown pages. */
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { linksOf, listPages } from '../pages.js';

const HELP = `npm run docs -- site [options]

Installs VitePress and builds the documentation as a static site in build/docs-site.

  --serve           serve the site at http://127.0.0.1:4173/ after building it
  --base PATH       the path under which the site will be hosted (default /)
  --source-url URL  where the repository's files can be viewed; without it, links to source files become plain text`;

const SITE = import.meta.dirname;
const ROOT = path.resolve(SITE, '../../..');
/** The pages are copied here, because they can only import the generator's packages from below its directory. */
const PAGES = path.join(SITE, 'pages');
const OUT = path.join(ROOT, 'build/docs-site');

const { values } = parseArgs({
  options: {
    serve: { type: 'boolean', default: false },
    base: { type: 'string', default: '/' },
    'source-url': { type: 'string', default: '' },
    help: { type: 'boolean', default: false },
  },
});

/** VitePress needs a slash at both ends. */
const base = path.posix.join('/', values.base, '/');

function run(program: string, ...args: string[]): void {
  const env = { ...process.env, DOCS_SOURCE_URL: values['source-url'] };
  const { status } = spawnSync(program, args, { cwd: SITE, stdio: 'inherit', env });
  if (status !== 0) process.exit(status ?? 1);
}

function vitepress(command: string, ...args: string[]): void {
  run(process.execPath, 'node_modules/vitepress/bin/vitepress.js', command, '--base', base, ...args);
}

function copyPages(): void {
  rmSync(PAGES, { recursive: true, force: true });
  for (const page of listPages(ROOT)) {
    const linked = linksOf(page, readFileSync(path.join(ROOT, page), 'utf8')).map(({ file }) => file);
    for (const file of [page, ...linked.filter((name) => /\.(png|svg)$/.test(name))])
      cpSync(path.join(ROOT, file), path.join(PAGES, file));
  }
}

if (values.help) console.log(HELP);
else {
  if (!existsSync(path.join(SITE, 'node_modules/vitepress')))
    run('npm', 'ci', '--ignore-scripts', '--no-audit', '--no-fund');
  copyPages();
  vitepress('build');
  console.log(`The site is in ${path.relative(ROOT, OUT)}.`);
  if (values.serve) {
    // The generator's own preview server would listen on all interfaces.
    const preview = ['preview', '--host', '127.0.0.1', '--base', base, '--outDir', OUT];
    run(process.execPath, 'node_modules/vite/bin/vite.js', ...preview);
  }
}
