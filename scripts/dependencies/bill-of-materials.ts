/**
 * Lists the software that a release contains, in the format CycloneDX 1.5. `npm sbom` would not know the Lua engine,
 * which is no package. The list has no date, so the same sources give the same bytes.
 */
import { packagesOf, type LockedPackage, type LockFile } from './locked-packages.js';

const MIT = [{ license: { id: 'MIT' } }];

/** What `scripts/lua/build.sh` compiles. Advisories about this code are published for Redis. */
const LUA_ENGINE = [
  {
    type: 'library',
    name: 'lua',
    version: '5.1.5',
    description: "Lua and its libraries from Redis, with Debian's security fixes, compiled to WebAssembly",
    purl: 'pkg:github/redis/redis@7.0.15#deps/lua',
    licenses: MIT,
  },
  {
    type: 'library',
    name: 'musl',
    description: 'The C library of the Lua engine, as part of wasi-libc',
    licenses: MIT,
  },
];

export function billOfMaterials(lock: LockFile) {
  const shipped = packagesOf(lock)
    .filter(({ dev }) => dev !== true)
    .map(componentOf);
  // One version of a package may be installed in several folders.
  const distinct = new Map(shipped.map((component) => [component.purl, component]));
  const own = componentOf({ ...lock.packages[''], name: lock.name, version: lock.version });
  return {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: { component: { ...own, type: 'application' } },
    components: [...distinct.values(), ...LUA_ENGINE],
  };
}

function componentOf({ name, version, license, integrity = '' }: LockedPackage) {
  const digest = /sha512-(\S+)/.exec(integrity)?.[1];
  return {
    type: 'library',
    name,
    version,
    purl: `pkg:npm/${name.replace('@', '%40')}@${version}`,
    licenses: license === undefined ? [] : [{ license: { id: license } }],
    hashes:
      digest === undefined
        ? []
        : [{ alg: 'SHA-512', content: Buffer.from(digest, 'base64').toString('hex') }],
  };
}
