/**
 * `npm run build -- packages`: builds the files that only the npm packages need, from dist/src. `npm pack` runs it, but `npm run build`
 * does not.
 *
 *   packages/client/dist   the client's entries as ES modules and as CommonJS, with their libraries bundled, and the guides
 *   dist/cjs               all entries of the package `quorate` as CommonJS, for Jest and other loaders that can't require ES modules
 *   dist/entries           the same entries as ES modules, which now re-export dist/cjs, because the package has no dist/src
 *
 * Each directory includes the types that its entries need. The libraries listed in packages/client/package.json are not bundled.
 */
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import path from 'node:path';
import { build, transform } from 'esbuild';
import { rolldown } from 'rolldown';

import { clientPages } from './client-pages.mjs';
import { CLIENT_ENTRIES, SERVER_ENTRIES } from './entries.mjs';
import { EXTERNAL_PACKAGES, licensesOf, root } from './bundling.mjs';

const modules = path.join(root, 'dist', 'src');
const clientDirectory = path.join(root, 'packages', 'client');
const manifest = JSON.parse(readFileSync(path.join(clientDirectory, 'package.json'), 'utf8'));
const clientExternals = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies });

const EXTENSIONS = { cjs: '.js', esm: '.mjs' };
/** Keeps the packages small. Names stay, and lines are short, so stack traces remain readable. */
const COMPACT = { minifyWhitespace: true, lineLimit: 120 };
const isIn = (packages, name) => packages.some((each) => name === each || name.startsWith(`${each}/`));

/** Makes an entry point that imports another entry point load that file instead of bundling a copy. */
function sharedEntries(entries, format) {
  const names = new Map(
    Object.entries(entries).map(([name, file]) => [path.join(modules, `${file}.js`), name]),
  );
  return {
    name: 'shared entries',
    setup({ onResolve }) {
      onResolve({ filter: /^\./ }, ({ path: imported, resolveDir }) => {
        const name = names.get(path.resolve(resolveDir, imported));
        return name === undefined ? undefined : { path: `./${name}${EXTENSIONS[format]}`, external: true };
      });
    },
  };
}

/**
 * Turns a bundled library's `require('node:net')` into an import. The alternative, `createRequire(import.meta.url)`,
 * fails when an application's bundler converts the module to CommonJS.
 */
const importedBuiltins = {
  name: 'imported builtins',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^[^.]/ }, ({ path: name, kind }) =>
      kind === 'require-call' && isBuiltin(name)
        ? { path: name.replace(/^node:/, ''), namespace: 'builtin' }
        : undefined,
    );
    onLoad({ filter: /^/, namespace: 'builtin' }, ({ path: name }) => ({
      contents: `import builtin from 'node:${name}'; module.exports = builtin;`,
    }));
  },
};

/**
 * grpc-js loads proto-loader only to serve channelz and to read load reports. The client does neither, and proto-loader
 * would pull in protobufjs.
 */
const withoutProtoLoader = {
  name: 'without proto-loader',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^@grpc\/proto-loader$/ }, ({ path: name }) => ({
      path: name,
      namespace: 'left-out',
    }));
    onLoad({ filter: /^/, namespace: 'left-out' }, ({ path: name }) => ({
      contents: `throw new Error('${name} is not included in ${manifest.name}');`,
    }));
  },
};

/** grpc-js is CommonJS, so the bundler can't tell that its server is unused. */
const withoutGrpcServer = {
  name: 'without the gRPC server',
  setup({ onLoad }) {
    onLoad({ filter: /grpc-js.build.src.server(-interceptors)?\.js$/ }, () => ({
      contents: 'module.exports = {};',
    }));
  },
};

/** Bundles the entry points, and returns their source files. */
async function bundle(entries, directory, format, { plugins, external }) {
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: Object.entries(entries).map(([name, file]) => ({
      in: path.join(modules, `${file}.js`),
      out: name,
    })),
    outdir: directory,
    outExtension: { '.js': EXTENSIONS[format] },
    bundle: true,
    platform: 'node',
    format,
    target: 'node26',
    plugins: [sharedEntries(entries, format), ...plugins],
    legalComments: 'none', // full licenses are in a separate file
    ...COMPACT,
    metafile: true,
    logLevel: 'warning',
    external,
  });
  return Object.keys(metafile.inputs);
}

/**
 * Copies a file's type declarations and everything that they import. Throws if they need a package that users don't
 * get.
 */
function copyTypes(file, directory, copied) {
  if (copied.has(file)) return;
  copied.add(file);
  const text = readFileSync(path.join(modules, `${file}.d.ts`), 'utf8');
  cpSync(path.join(modules, `${file}.d.ts`), path.join(directory, `${file}.d.ts`));
  const code = text.replaceAll(/\/\*[^]*?\*\//g, '');
  for (const [, , imported] of code.matchAll(/\b(?:from |import[ (])(['"])(.+?)\1/g)) {
    if (imported.startsWith('.'))
      copyTypes(path.join(path.dirname(file), imported.replace(/\.js$/, '')), directory, copied);
    else if (!isBuiltin(imported) && !isIn(clientExternals, imported)) {
      throw new Error(
        `the public types in src/${file}.ts need ${imported}: remove the import, or add the package to packages/client/package.json`,
      );
    }
  }
}

/**
 * There is only one set of declarations, in CommonJS form, which ES modules can import too. So a class has the same
 * type in both formats.
 */
function writeTypes(entries, directory, extensions) {
  const copied = new Set();
  for (const [name, file] of Object.entries(entries)) {
    copyTypes(file, path.join(directory, 'types'), copied);
    for (const extension of extensions)
      writeFileSync(path.join(directory, `${name}${extension}`), `export * from './types/${file}.js';\n`);
  }
}

function emptyDirectory(directory) {
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  return directory;
}

async function buildClient() {
  const directory = emptyDirectory(path.join(clientDirectory, 'dist'));
  const external = clientExternals;
  const plugins = [withoutProtoLoader, withoutGrpcServer];
  const sources = await Promise.all([
    bundle(CLIENT_ENTRIES, directory, 'cjs', { external, plugins }),
    bundle(CLIENT_ENTRIES, directory, 'esm', { external, plugins: [...plugins, importedBuiltins] }),
  ]);
  writeFileSync(path.join(directory, 'LICENSES'), licensesOf(sources.flat()));
  writeTypes(CLIENT_ENTRIES, directory, ['.d.ts', '.d.mts']);
  cpSync(path.join(root, 'LICENSE'), path.join(clientDirectory, 'LICENSE'));
  for (const [place, text] of clientPages((file) => readFileSync(path.join(root, file), 'utf8'), manifest)) {
    mkdirSync(path.dirname(path.join(clientDirectory, place)), { recursive: true });
    writeFileSync(path.join(clientDirectory, place), text);
  }
}

/** Rolldown's own minifier can't limit the length of lines. Entries stay as they are, so that Node.js finds their exports. */
const compactParts = {
  name: 'compact parts',
  async generateBundle(_, files) {
    for (const file of Object.values(files))
      if (!file.isEntry) file.code = (await transform(file.code, COMPACT)).code;
  },
};

/** Uses rolldown, because esbuild can't share code between CommonJS entries, and two of them contain the whole server. */
async function buildServer() {
  const directory = emptyDirectory(path.join(root, 'dist', 'cjs'));
  const entries = { ...CLIENT_ENTRIES, ...SERVER_ENTRIES };
  const bundler = await rolldown({
    cwd: root,
    input: Object.fromEntries(
      Object.entries(entries).map(([name, file]) => [name, path.join(modules, `${file}.js`)]),
    ),
    platform: 'node',
    external: [...EXTERNAL_PACKAGES, ...clientExternals],
    plugins: [compactParts],
    logLevel: 'warn',
  });
  const { output } = await bundler.write({
    dir: directory,
    format: 'cjs',
    strict: true,
    comments: false,
    chunkFileNames: 'parts/[hash].cjs', // `quorate/*` exports only `.js` files
  });
  writeFileSync(path.join(directory, 'LICENSES'), licensesOf(output.flatMap(({ moduleIds }) => moduleIds)));
  writeFileSync(path.join(directory, 'package.json'), '{ "type": "commonjs" }\n');
  writeTypes(entries, directory, ['.d.ts']);
  for (const { name, exports } of output.filter(({ isEntry }) => isEntry)) {
    const entry = path.join(root, 'dist', 'entries', name);
    writeFileSync(`${entry}.js`, `export { ${exports.join(', ')} } from '../cjs/${name}.js';\n`);
    writeFileSync(`${entry}.d.ts`, `export * from '../cjs/${name}.js';\n`);
  }
}

const BUILDS = { client: buildClient, server: buildServer };
const wanted = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(BUILDS);
await Promise.all(wanted.map((name) => BUILDS[name]()));
console.log(`build: packages for ${wanted.join(' and ')}`);
