/** Reads the files that configure name resolution on Linux. */
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { IS_LINUX } from './operating-system.js';

/** A missing file is empty. */
export interface ResolverFiles {
  readonly hosts: string;
  readonly resolvConf: string;
  readonly nsswitchConf: string;
  readonly hostName: string;
  /** `LOCALDOMAIN` and `RES_OPTIONS` override parts of resolv.conf. */
  readonly environment: Readonly<Record<string, string | undefined>>;
}

/**
 * Returns null where only the system can resolve names. macOS and Windows have rules that no file shows, such as a
 * VPN's domains. Bun and Deno have their own resolvers.
 *
 * The files are read synchronously, because an asynchronous read would wait behind the disk's work in the thread pool.
 */
export function readResolverFiles(): ResolverFiles | null {
  if (!IS_LINUX || 'bun' in process.versions || 'deno' in process.versions) return null;
  try {
    return {
      hosts: readIfPresent('/etc/hosts'),
      resolvConf: readIfPresent('/etc/resolv.conf'),
      nsswitchConf: readIfPresent('/etc/nsswitch.conf'),
      hostName: hostname(),
      environment: process.env,
    };
  } catch {
    return null; // for example, Node.js's permission model forbids it
  }
}

function readIfPresent(path: string): string {
  try {
    return readFileSync(path, 'latin1');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return '';
    throw error;
  }
}
