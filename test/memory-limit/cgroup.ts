/** A memory cgroup for one node, in cgroups v1 or v2. It measures the node without using the node's own code. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { until } from '../../chaos/processes/process-cluster.js';

const ROOT = '/sys/fs/cgroup';
/** In cgroups v1, only a limit makes the kernel count a cgroup's socket buffers. This one is never reached. */
const SOCKET_BYTES_MAX = 2 ** 40;

let groupCount = 0;

const readText = (file: string): string => (existsSync(file) ? readFileSync(file, 'utf8') : '');

/** The directory in which this process can create a memory cgroup. */
function findParent(): { readonly directory: string; readonly version: 1 | 2 } {
  const own = readText('/proc/self/cgroup');
  const [, v1] = /^\d+:(?:\w+,)*memory(?:,\w+)*:(.*)$/m.exec(own) ?? [];
  if (v1 !== undefined) return { directory: path.join(ROOT, 'memory', v1), version: 1 };
  // In cgroups v2, a cgroup with processes can't pass a controller on to its children, so use the nearest one that does.
  const [, v2] = /^0::(.*)$/m.exec(own) ?? [];
  for (let at = path.join(ROOT, v2 ?? '..'); at.startsWith(ROOT); at = path.dirname(at))
    if (/\bmemory\b/.test(readText(`${at}/cgroup.subtree_control`))) return { directory: at, version: 2 };
  throw new Error('no cgroup above this process has the memory controller');
}

export class MemoryGroup {
  readonly version: 1 | 2;
  private readonly directory: string;

  /** Throws if this machine or user can't create the cgroup. Cgroups v2 always count socket buffers. */
  constructor(limitBytes: number, countsSockets = true) {
    const parent = findParent();
    this.version = parent.version;
    this.directory = path.join(parent.directory, `quorate-${process.pid}-${++groupCount}`);
    mkdirSync(this.directory);
    const limits =
      this.version === 1
        ? {
            'memory.limit_in_bytes': limitBytes,
            'memory.memsw.limit_in_bytes': limitBytes,
            ...(countsSockets ? { 'memory.kmem.tcp.limit_in_bytes': SOCKET_BYTES_MAX } : {}),
          }
        : { 'memory.max': limitBytes, 'memory.swap.max': 0 };
    for (const [name, bytes] of Object.entries(limits))
      if (existsSync(`${this.directory}/${name}`)) writeFileSync(`${this.directory}/${name}`, String(bytes));
  }

  /** A command that runs its arguments in the cgroup. */
  get wrap(): string[] {
    return ['sh', '-c', 'echo $$ > "$0/cgroup.procs" && exec "$@"', this.directory];
  }

  /** The anonymous memory and socket buffers. Only cgroups v2 enforce the limit on their sum. */
  get usedBytes(): number {
    if (this.version === 2) return this.field('memory.stat', 'anon') + this.field('memory.stat', 'sock');
    return this.field('memory.stat', 'total_rss') + Number(this.read('memory.kmem.tcp.usage_in_bytes'));
  }

  get killCount(): number {
    return this.field(this.version === 1 ? 'memory.oom_control' : 'memory.events', 'oom_kill');
  }

  /** Call this after killing the node. */
  async remove(): Promise<void> {
    await until(() => this.read('cgroup.procs') === '', 'the cgroup is empty');
    rmdirSync(this.directory);
  }

  private read(name: string): string {
    return readText(`${this.directory}/${name}`);
  }

  private field(file: string, name: string): number {
    const found = new RegExp(`^${name} (\\d+)$`, 'm').exec(this.read(file));
    if (found === null) throw new Error(`${file} has no field ${name}`);
    return Number(found[1]);
  }
}
