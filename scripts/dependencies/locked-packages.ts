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
  readonly directory: string;
  /** Whether users get the package: in a bundle, as a dependency, or in the container image. */
  readonly isShipped: boolean;
}

export function readLockFile(): LockFile {
  return JSON.parse(readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8')) as LockFile;
}

export function packagesOf(lock: LockFile): LockedPackage[] {
  const shipped = shippedDirectories(lock);
  return Object.entries(lock.packages)
    .filter(([directory]) => directory !== '')
    .map(([directory, entry]) => ({
      name: directory.replace(/^.*node_modules\//, ''),
      ...entry,
      directory,
      isShipped: shipped.has(directory),
    }));
}

function shippedDirectories({ packages }: LockFile): Set<string> {
  const directories = new Set(['']);
  // The loop also visits the directories that it adds.
  for (const directory of directories) {
    const { dependencies, optionalDependencies, peerDependencies, peerDependenciesMeta } =
      packages[directory] ?? {};
    const peers = Object.keys(peerDependencies ?? {});
    const names = [
      ...Object.keys({ ...dependencies, ...optionalDependencies }),
      // npm doesn't install optional peer dependencies, but the container image includes those of the project itself.
      ...(directory === ''
        ? [...peers, ...BUNDLED_PACKAGES]
        : peers.filter((name) => peerDependenciesMeta?.[name]?.optional !== true)),
    ];
    for (const name of names) {
      const found = candidateDirectories(directory, name).find((candidate) => candidate in packages);
      if (found !== undefined) directories.add(found);
    }
  }
  return directories;
}

/** Returns the directories in which Node.js looks for a package, nearest first. */
function candidateDirectories(from: string, name: string): string[] {
  if (from === '') return [`node_modules/${name}`];
  const parent = from.slice(0, Math.max(0, from.lastIndexOf('/node_modules/')));
  return [`${from}/node_modules/${name}`, ...candidateDirectories(parent, name)];
}
