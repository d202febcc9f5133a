/** Bundles the server for the build. The chaos harness runs `node bundle-server.mjs ENTRY FILE` for its edited servers. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { rolldown } from 'rolldown';

import { EXTERNAL_PACKAGES, REQUIRE, root } from './bundling.mjs';

/**
 * Bundles the server into one CommonJS module, and returns its source files. V8 treats the functions, classes and
 * constants of such a module as compile-time constants, which it doesn't do for an ES module or an esbuild bundle
 * (docs/design/requests.md#short-paths).
 *
 * For a similar reason, tsconfig.json turns `useDefineForClassFields` off. A field that is first defined as `undefined` is
 * neither constant nor of one type, so V8 would check it on every access.
 */
export async function bundleServer(entry, file) {
  const bundle = await rolldown({
    cwd: root,
    input: entry,
    platform: 'node',
    external: EXTERNAL_PACKAGES,
    optimization: { inlineConst: true },
    logLevel: 'warn',
  });
  const { output } = await bundle.generate({
    format: 'cjs',
    strict: true,
    codeSplitting: { groups: [{ name: 'main', tags: ['$initial'] }] }, // everything that isn't loaded lazily
    comments: false,
    entryFileNames: 'server.cjs',
    chunkFileNames: '[hash].cjs',
  });
  const directory = path.dirname(file);
  mkdirSync(directory);
  for (const { fileName, code } of output) writeFileSync(path.join(directory, fileName), toAscii(code));
  const names = output.find(({ isEntry }) => isEntry).exports.join(', ');
  writeFileSync(file, `${REQUIRE}\nexport const { ${names} } = require('./server.cjs');\n`);
  return output.flatMap(({ moduleIds }) => moduleIds.map((id) => path.relative(root, id)));
}

/**
 * Escapes non-ASCII characters. V8 keeps the source in memory, and one wide character makes it use two bytes for every
 * character.
 */
function toAscii(code) {
  return code.replaceAll(/[\u0080-\uffff]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await bundleServer(process.argv[2], process.argv[3]);
