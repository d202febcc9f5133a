/** When a server measures its memory, collects garbage and disconnects clients, and what it measures in a cgroup. */
import { expect, it } from 'vitest';

import {
  groupCountsSockets,
  groupUsedBytes,
  limitingMemoryGroup,
  readSocketQueues,
  countClosedSockets,
} from '../../../../src/adapters/platform/resources.js';
import { MemoryLimiter } from '../../../../src/adapters/process/memory-limiter.js';
import { ALLOCATIONS, ByteWriter, ClientMemory, InputBudget } from '../../../../src/foundation/base/index.js';
import { USUAL_MOUNTS } from '../../../support/cgroup-mounts.js';

const MIB = 1024 * 1024;
const LIMIT_BYTES = 512 * MIB;

/** Runs `test` with a limiter whose ceiling is 448 MiB. */
function withLimiter(liveMib: number, test: (world: ReturnType<typeof createWorld>) => void): void {
  const world = createWorld(liveMib);
  const stop = world.limiter.start();
  try {
    test(world);
  } finally {
    stop();
    world.endEvent();
  }
}

function createWorld(liveMib: number) {
  const memory = { liveBytes: liveMib * MIB, garbageBytes: 0, peakBytes: 0, collections: 0 };
  const excesses: number[] = [];
  const afterEvent: (() => void)[] = [];
  const limiter = new MemoryLimiter({
    processes: 1,
    limitBytes: () => LIMIT_BYTES,
    usedBytes: () => memory.liveBytes + memory.garbageBytes,
    collectGarbage() {
      memory.garbageBytes = 0;
      memory.collections++;
    },
    disconnectClients: (bytes) => excesses.push(bytes / MIB),
    afterEvent: (run) => afterEvent.push(run),
  });
  const allocate = (mib: number, kind: 'liveBytes' | 'garbageBytes'): void => {
    for (let i = 0; i < mib; i++) {
      const { buffer } = new ByteWriter(MIB);
      memory[kind] += buffer.length;
      memory.peakBytes = Math.max(memory.peakBytes, memory.liveBytes + memory.garbageBytes);
    }
  };
  return {
    limiter,
    memory,
    excesses,
    allocate,
    endEvent: () => afterEvent.splice(0).forEach((run) => run()),
  };
}

it('garbage is collected inside the event that allocates it, and no client is disconnected for it', () =>
  withLimiter(350, ({ memory, excesses, allocate, endEvent }) => {
    allocate(500, 'garbageBytes');
    endEvent();
    expect(memory.peakBytes).toBeLessThanOrEqual(450 * MIB);
    expect([memory.collections, excesses]).toEqual([5, []]);
  }));

it('if a collection leaves too little room, reads wait, and clients are disconnected after the event', () =>
  withLimiter(440, ({ excesses, allocate, endEvent }) => {
    const clients = new ClientMemory(Infinity, new InputBudget(Infinity, () => undefined), () => undefined);
    allocate(10, 'liveBytes');
    expect([clients.admits(1), excesses]).toEqual([false, []]);
    endEvent();
    expect([clients.admits(1), excesses]).toEqual([true, [17]]);
  }));

it('a large buffer makes room before it is allocated', () =>
  withLimiter(300, ({ memory, allocate }) => {
    allocate(100, 'garbageBytes');
    expect([new ByteWriter(64 * MIB).length, memory.garbageBytes]).toEqual([0, 0]);
  }));

it('data above the ceiling causes a collection only after further growth', () =>
  withLimiter(470, ({ limiter, memory }) => {
    for (let i = 0; i < 100; i++) limiter.check(0);
    expect(memory.collections).toBe(1);
  }));

it('nothing is measured after the limiter has stopped', () => {
  withLimiter(0, () => undefined);
  expect(ALLOCATIONS.bytesUntilCheck).toBe(Infinity);
});

const readerOf = (files: Record<string, string>) => (file: string) => files[file] ?? '';

it('in cgroups v2, the cgroup with the lowest limit counts, with its sockets and without its cached files', () => {
  const read = readerOf({
    ...USUAL_MOUNTS,
    '/proc/self/cgroup': '0::/pod/container',
    '/sys/fs/cgroup/pod/container/memory.max': 'max',
    '/sys/fs/cgroup/pod/memory.max': String(LIMIT_BYTES),
    '/sys/fs/cgroup/pod/memory.stat':
      'anon 1000\nfile 50000\nkernel_stack 1\npagetables 2\nsec_pagetables 70000\nsock 300\nshmem 40\nanon_thp 900\nslab_reclaimable 60000\nslab_unreclaimable 4',
  });
  const group = limitingMemoryGroup(read) ?? '';
  expect([group, groupUsedBytes(group, Infinity, read), groupCountsSockets(group, read)]).toEqual([
    '/sys/fs/cgroup/pod',
    1347,
    true,
  ]);
});

it("a service's memory.high is its limit, so the other services of its slice don't count", () => {
  const read = readerOf({
    ...USUAL_MOUNTS,
    '/proc/self/cgroup': '0::/slice/service',
    '/sys/fs/cgroup/slice/service/memory.max': 'max',
    '/sys/fs/cgroup/slice/service/memory.high': String(LIMIT_BYTES / 2),
    '/sys/fs/cgroup/slice/memory.max': String(LIMIT_BYTES),
    '/sys/fs/cgroup/slice/memory.high': 'max',
  });
  expect(limitingMemoryGroup(read)).toBe('/sys/fs/cgroup/slice/service');
});

it("a shared cgroup's processes count only up to a bound, but its sockets count in full", () => {
  const used = (stat: string): number => groupUsedBytes('g', 100, readerOf({ 'g/memory.stat': stat }));
  expect([used('anon 9000\nsock 300'), used('total_rss 9000')]).toEqual([400, 100]);
});

it('in cgroups v1, sockets count only if they have a limit, and a cgroup without a memory limit is ignored', () => {
  const noLimit = '9223372036854771712';
  const files = {
    ...USUAL_MOUNTS,
    '/proc/self/cgroup': '4:memory:/',
    '/sys/fs/cgroup/memory/memory.limit_in_bytes': noLimit,
    'g/memory.stat': 'rss 7\ntotal_cache 50000\ntotal_rss 1000\ntotal_rss_huge 900\ntotal_shmem 40',
    'g/memory.kmem.tcp.usage_in_bytes': '300',
  };
  const read = (limit: string) => readerOf({ ...files, 'g/memory.kmem.tcp.limit_in_bytes': limit });
  expect([limitingMemoryGroup(read('')), groupUsedBytes('g', Infinity, read('4096'))]).toEqual([null, 1340]);
  expect(['4096', noLimit, ''].map((limit) => groupCountsSockets('g', read(limit)))).toEqual([
    true,
    false,
    false,
  ]);
});

it("the kernel's queues are read by the socket's inode", () => {
  const row = (queues: string, inode: number): string =>
    `   0: 0100007F:1CD3 0100007F:D2F0 01 ${queues} 04:00000014 00000000  1000        0 ${inode} 2 0 20 4 30 10 -1`;
  const read = readerOf({
    '/proc/self/net/tcp': [row('00001000:00000010', 71), row('00000000:00000000', 72)].join('\n'),
    '/proc/self/net/tcp6': row('00000000:000000FF', 73),
  });
  expect(Object.fromEntries(readSocketQueues(read))).toEqual({ 71: 4112, 73: 255 });
  const closed = ['00001000:00000000', '00000001:00000000', '00000000:00001000'].map((queues) =>
    row(queues, 0),
  );
  expect(
    countClosedSockets(
      readerOf({ '/proc/self/net/tcp': [...closed, row('00001000:00000000', 71)].join('\n') }),
    ),
  ).toBe(1);
});
