/** Reads from `package-lock.json` which packages are installed, and which of them users get. */
import { readFileSync } from 'node:fs';

import { BUNDLED_PACKAGES } from './bundled-packages.js';

/** Maps package names to version ranges. */
type Dependencies = Readonly<Record<string, string>>;

interface LockEntry {
  /** Set only for the project itself, and for a package that is installed under an alias. */
  readonly name?: string;
  readonly version: string;
  readonly license?: string;
  readonly integrity?: string;
  readonly dependencies?: Dependencies;
  readonly optionalDependencies?: Dependencies;
  readonly peerDependencies?: Dependencies;
  readonly peerDependenciesMeta?: Readonly<Record<string, { readonly optional?: boolean }>>;
}

export interface LockFile {
  readonly name: string;
  readonly version: string;
  /** Keyed by directory. The empty key is the project itself. */
  readonly packages: Readonly<Record<string, LockEntry>>;
}

export interface LockedPackage extends LockEntry {
  readonly name: string;
  readonly folder: string;
  /** Whether users get the package: in a bundle, as a dependency, or in the container image. */
  readonly isShipped: boolean;
}

export function readLockFile(): LockFile {
  return JSON.parse(readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8')) as LockFile;
}

export function packagesOf(lock: LockFile): LockedPackage[] {
  const shipped = shippedFolders(lock);
  return Object.entries(lock.packages)
    .filter(([folder]) => folder !== '')
    .map(([folder, entry]) => ({
      name: folder.replace(/^.*node_modules\//, ''),
      ...entry,
      folder,
      isShipped: shipped.has(folder),
    }));
}

function shippedFolders({ packages }: LockFile): Set<string> {
  const folders = new Set(['']);
  // The loop also visits the folders that it adds.
  for (const folder of folders) {
    const { dependencies, optionalDependencies, peerDependencies, peerDependenciesMeta } =
      packages[folder] ?? {};
    const peers = Object.keys(peerDependencies ?? {});
    const names = [
      ...Object.keys({ ...dependencies, ...optionalDependencies }),
      // npm doesn't install optional peer dependencies, but the container image includes those of the project itself.
      ...(folder === ''
        ? [...peers, ...BUNDLED_PACKAGES]
        : peers.filter((name) => peerDependenciesMeta?.[name]?.optional !== true)),
    ];
    for (const name of names) {
      const found = candidateFolders(folder, name).find((candidate) => candidate in packages);
      if (found !== undefined) folders.add(found);
    }
  }
  return folders;
}

/** Returns the folders in which Node.js looks for a package, nearest first. */
function candidateFolders(from: string, name: string): string[] {
  if (from === '') return [`node_modules/${name}`];
  const parent = from.slice(0, Math.max(0, from.lastIndexOf('/node_modules/')));
  return [`${from}/node_modules/${name}`, ...candidateFolders(parent, name)];
}
