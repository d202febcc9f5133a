/** Finds the directories of the process's cgroups, for both versions of cgroups(7). */
import { posix } from 'node:path';

/** Returns '' for a file that can't be read. */
export type ReadText = (file: string) => string;

export interface Cgroup {
  /** The cgroup's place in its hierarchy. In version 1, each controller may have its own hierarchy. */
  readonly path: string;
  readonly directory: string;
  /** Whether the cgroup's ancestors, if it has any, can't be seen from here. */
  readonly isTop: boolean;
}

interface Mount {
  /** The path of the cgroup that is mounted. In a container, this is often the container's own cgroup. */
  readonly root: string;
  readonly directory: string;
  /** Version 2 counts as the controller '', which is how /proc/self/cgroup names it. */
  readonly controllers: readonly string[];
}

/** The process's cgroup and all its visible ancestors, innermost first. A limit in any of them applies. */
export function cgroupsOf(controller: string, read: ReadText): Cgroup[] {
  return [...read('/proc/self/cgroup').matchAll(/^\d+:([^:\n]*):(\/.*)$/gm)].flatMap(
    ([, names = '', path = '']) => {
      const name = names === '' ? '' : controller;
      if (!names.split(',').includes(name)) return [];
      const views = mountsOf(read)
        .filter(({ controllers }) => controllers.includes(name))
        .map((mount) => visibleIn(mount, path));
      return views.sort((a, b) => b.length - a.length)[0] ?? [];
    },
  );
}

/**
 * Both paths are relative to the root of the process's cgroup namespace, and start with `/..` for each level above it.
 * They don't tell the names of those levels, so a mount from outside the namespace may show only its own cgroup.
 */
function visibleIn({ root, directory }: Mount, path: string): Cgroup[] {
  const [top, own] = [namesIn(root), namesIn(path)];
  const below = own.slice(top.length);
  const mounted = { path: root, directory, isTop: true };
  if (below.includes('..')) return [];
  if (top.some((name, i) => name !== own[i])) return top.every((name) => name === '..') ? [mounted] : [];
  const inner = below.map((_, i) => {
    const rest = below.slice(0, i + 1);
    return { path: posix.join(root, ...rest), directory: posix.join(directory, ...rest), isTop: false };
  });
  return [mounted, ...inner].reverse();
}

function namesIn(path: string): string[] {
  return path.split('/').filter((name) => name !== '');
}

/** The mounts are read only once, because a host with many containers has thousands. */
const knownMounts = new WeakMap<ReadText, readonly Mount[]>();

function mountsOf(read: ReadText): readonly Mount[] {
  return knownMounts.getOrInsertComputed(read, () => {
    const byDirectory = new Map<string, Mount>();
    for (const line of read('/proc/self/mountinfo').split('\n')) {
      const fields = line.split(' ').map(unescape);
      const [root = '', directory = ''] = fields.slice(3);
      const [type, , options = ''] = fields.slice(fields.indexOf('-') + 1);
      const controllers = type === 'cgroup2' ? [''] : type === 'cgroup' ? options.split(',') : [];
      // A mount hides the earlier ones at its directory.
      byDirectory.set(directory, { root, directory, controllers });
    }
    return [...byDirectory.values()].filter(({ controllers }) => controllers.length > 0);
  });
}

/** The kernel writes white space and backslashes as octal escapes. systemd's names often have backslashes. */
function unescape(field: string): string {
  return field.replaceAll(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(parseInt(octal, 8)));
}
