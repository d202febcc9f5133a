/** The supervisor with fake processes in simulated time, and how many processes a machine gets. */
import type { Socket } from 'node:net';
import { describe, expect, it } from 'vitest';

import { machineCores, machineMemoryBytes } from '../../../../src/adapters/platform/resources.js';
import { REMOVED_EXIT_CODE, type ProcessState } from '../../../../src/adapters/supervisor/channel.js';
import { Supervisor, type ProcessEvents } from '../../../../src/adapters/supervisor/supervisor.js';
import { EXIT_CODES, must } from '../../../../src/foundation/base/index.js';
import {
  checkProcesses,
  nodeSettingsSchema,
  processCount,
  settingsOfProcess,
} from '../../../../src/foundation/settings/index.js';
import { LoopWorld } from '../../../support/loop/world.js';
import { silentLogger } from '../../../support/silent-logger.js';
import { USUAL_MOUNTS } from '../../../support/cgroup-mounts.js';

const GIB = 1024 ** 3;
const SETTINGS = nodeSettingsSchema.parse({ processes: 'auto', single: true, memory: { max: '3gb' } });

function supervise(numbers: number[], count = numbers.length, leaving = new Set(numbers.slice(count))) {
  const world = new LoopWorld();
  /** The supervisor's actions since the last check. */
  const acts: string[] = [];
  const running = new Map<
    number,
    { process: { state: ProcessState; residentBytes: number }; events: ProcessEvents }
  >();
  /** The processes that were notified that the whole server is ready. */
  const told = new Set<number>();
  const othersBytes = new Map<number, number>();
  const problems = new Map<number, string>();
  /** The processes that send no heartbeats. */
  const silent = new Set<number>();
  const beat = (): void => {
    for (const [number, { events }] of running) if (!silent.has(number)) events.onHeartbeat();
    world.timers.after(1000, beat);
  };
  world.timers.after(500, beat);
  let pausedMs = 0;
  const supervisor = new Supervisor({
    numbers,
    count,
    stopMsMax: 1000,
    clock: { wallMs: () => 0, monoMs: () => world.clock.monoMs() + pausedMs },
    timers: world.timers,
    logger: silentLogger,
    orderFor: (number) => ({ number, settings: SETTINGS, isLeaving: leaving.has(number) }),
    fork: (order, events) => {
      const note = (act: string): void => void acts.push(`${act} ${order.number}`);
      const process = {
        order,
        pid: 1,
        state: 'starting' as ProcessState,
        backlog: 0,
        pass: () => note('pass'),
        signal: note,
        notifyServerReady: (isReady: boolean) =>
          void (isReady ? told.add(order.number) : told.delete(order.number)),
        notifyServerProblem: (problem: string) => void problems.set(order.number, problem),
        residentBytes: 0,
        notifyOthersResidentBytes: (bytes: number) => void othersBytes.set(order.number, bytes),
      };
      running.set(order.number, { process, events });
      note('start');
      return process;
    },
    deleteDirectory: (number) => {
      leaving.delete(number);
      acts.push(`delete ${number}`);
    },
    onStarted: () => void acts.push('started'),
    onEnded: (code) => void acts.push(`ended ${code}`),
  });
  supervisor.start();
  const socket = { destroy: () => acts.push('reject') } as unknown as Socket;
  return {
    supervisor,
    told,
    othersBytes,
    problems,
    silent,
    /** Time passes, but no process runs. */
    pause: (ms: number) => void (pausedMs += ms),
    use(number: number, bytes: number): void {
      const { process, events } = must(running.get(number), 'process');
      process.residentBytes = bytes;
      events.onResidentBytes();
    },
    after(ms = 0): string {
      world.run(ms);
      return acts.splice(0).join(', ');
    },
    become(state: ProcessState, ...which: number[]): void {
      for (const number of which) {
        const { process, events } = must(running.get(number), 'process');
        process.state = state;
        events.onState();
      }
    },
    end: (number: number, code: number | null) => running.get(number)?.events.onEnd(code, ''),
    connect: (...listeners: number[]) =>
      listeners.forEach((listener) => supervisor.onConnection(socket, listener)),
  };
}

describe('a supervisor', () => {
  it('starts the first process alone, and admits clients once all are listening', () => {
    const server = supervise([1, 2, 3]);
    expect(server.after()).toBe('start 1');
    server.become('listening', 1, 2);
    server.connect(1);
    server.become('listening', 3);
    expect(server.after()).toBe('start 2, start 3, reject, started');
  });

  it('passes connections to ready processes in turn, and HTTP always to the same one', () => {
    const server = supervise([1, 2, 3, 4], 3);
    server.become('listening', 1);
    server.become('ready', 2, 3, 4);
    server.after();
    server.connect(1, 2, 2, 0, 0);
    expect(server.after()).toBe('pass 2, pass 3, pass 2, pass 2, pass 2');
  });

  it('lets no process report ready before all have been ready', () => {
    const server = supervise([1, 2, 3]);
    server.become('ready', 1, 2);
    server.become('listening', 3);
    expect([...server.told]).toEqual([]);
    server.become('ready', 3);
    expect([...server.told]).toEqual([1, 2, 3]);
  });

  it('restarts a process with growing backoff, but not during shutdown', () => {
    const server = supervise([1, 2]);
    server.become('ready', 1, 2);
    server.after();
    server.end(2, null);
    expect([server.after(200), server.after(100)]).toEqual(['', 'start 2']);
    server.end(2, EXIT_CODES.disk);
    expect([server.after(400), server.after(200)]).toEqual(['', 'start 2']);
    server.end(2, EXIT_CODES.disk);
    server.supervisor.stop();
    expect(server.after(5000)).toBe('SIGTERM 1, SIGKILL 1');
    server.end(1, null);
    expect(server.after()).toBe('ended 0');
  });

  it('fails the probes and avoids a process that hangs, and then replaces it', () => {
    const server = supervise([1, 2]);
    server.become('ready', 1, 2);
    server.after();
    server.silent.add(1);
    server.after(6000);
    expect(server.problems.get(2)).toBe("process 1 of this server doesn't respond");
    server.connect(0, 1, 1);
    expect(server.after(23_000)).toBe('pass 2, pass 2, pass 2');
    expect(server.after(2000)).toBe('SIGKILL 1');
    server.end(1, null);
    expect(server.after(1000)).toBe('start 1');
    expect(server.problems.get(2)).not.toBe('');
    server.silent.clear();
    expect(server.after(600_000)).toBe('');
    expect(server.problems.get(2)).toBe('');
    // The server is alive again, but not ready before the replacement is.
    server.become('listening', 1);
    expect([...server.told]).toEqual([]);
    server.become('ready', 1);
    expect([...server.told]).toEqual([1, 2]);
  });

  it('kills no process that is often busy, or that is paused together with it', () => {
    const server = supervise([1, 2]);
    server.become('ready', 1, 2);
    server.after();
    for (let round = 0; round < 3; round++) {
      server.silent.add(1).add(2);
      server.pause(3_600_000);
      server.after(2000);
      expect([...server.problems.values()]).toEqual(['', '']);
      expect(server.after(25_000)).toBe('');
      server.connect(0);
      server.silent.clear();
      expect(server.after(1000)).toBe('pass 1');
    }
  });

  it('gives a silent process five minutes while it recovers its data', () => {
    const server = supervise([1, 2]);
    server.become('ready', 1, 2);
    server.end(2, null);
    server.silent.add(2);
    server.after(1000);
    server.become('listening', 2);
    expect([server.after(295_000), server.after(10_000)]).toEqual(['', 'SIGKILL 2']);
  });

  it("waits for a directory that its predecessor's processes hold, but not forever", () => {
    const server = supervise([1, 2]);
    server.end(1, EXIT_CODES.rejected);
    expect(server.after(40_000)).toBe('start 1, start 1');
    server.end(1, EXIT_CODES.rejected);
    expect(server.after()).toContain(`ended ${EXIT_CODES.rejected}`);
  });

  it('deletes only the directories of processes that were leaving, and restarts those that are needed again', () => {
    const server = supervise([1, 2, 3, 4], 3, new Set([3, 4]));
    server.become('ready', 1, 2, 3, 4);
    server.after();
    for (const number of [2, 3, 4]) server.end(number, REMOVED_EXIT_CODE);
    expect(server.after(60_000)).toBe('delete 3, start 3, delete 4');
  });
});

describe('the processes of a machine', () => {
  const reading = (files: Record<string, string>) => (file: string) => files[file] ?? '';

  it('are limited by the quota of any control group above them, in both versions', () => {
    const second = reading({
      ...USUAL_MOUNTS,
      '/proc/self/cgroup': '0::/a/b',
      '/sys/fs/cgroup/a/b/cpu.max': 'max 100000',
      '/sys/fs/cgroup/a/cpu.max': '250000 100000',
      '/sys/fs/cgroup/a/b/memory.max': 'max',
      '/sys/fs/cgroup/a/memory.max': '1048576',
    });
    const first = reading({
      ...USUAL_MOUNTS,
      '/proc/self/cgroup': '5:memory:/x\n4:cpu,cpuacct:/x',
      '/sys/fs/cgroup/cpu/x/cpu.cfs_quota_us': '-1',
      '/sys/fs/cgroup/cpu/x/cpu.cfs_period_us': '100000',
      '/sys/fs/cgroup/cpu/cpu.cfs_quota_us': '300000',
      '/sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000',
      '/sys/fs/cgroup/memory/x/memory.limit_in_bytes': '2097152',
    });
    expect([second, first, reading({})].map((read) => machineCores(read, 8))).toEqual([2.5, 3, 8]);
    expect([second, first].map((read) => machineMemoryBytes(read))).toEqual([1_048_576, 2_097_152]);
  });

  it('are as many as cores and memory allow', () => {
    const count = (cores: number, gib: number): number => processCount(SETTINGS, cores, gib * GIB);
    expect([count(2.5, 8), count(0.5, 8), count(8, 2), count(96, 512)]).toEqual([2, 1, 2, 16]);
  });

  it('have their own ports and directories, and a share of the memory', () => {
    const machine = { id: 'abc', count: 3, numbers: [1, 2, 3] };
    expect(settingsOfProcess(SETTINGS, machine, 1)).toMatchObject({
      data: './data',
      peer: '127.0.0.1:7650',
      single: true,
    });
    expect(settingsOfProcess(SETTINGS, machine, 2)).toMatchObject({
      data: './data/processes/2',
      grpc: '127.0.0.1:17610',
      peer: '127.0.0.1:17611',
      http: '127.0.0.1:17612',
      resp: [{ address: '127.0.0.1:17613' }],
      join: ['127.0.0.1:17600', '127.0.0.1:17620'],
      single: false,
      label: ['quorate.machine=abc'],
      memory: { max: Math.floor(Number(SETTINGS.memory.max) / 3) },
    });
    expect(checkProcesses(SETTINGS, 3)).toEqual([]);
    expect(checkProcesses({ ...SETTINGS, processPorts: 7630 }, 3).join()).toContain(
      'use of ports 7630 to 7659',
    );
  });
});

it('tells each process how much memory the others use', () => {
  const server = supervise([1, 2, 3]);
  server.become('listening', 1);
  server.use(1, 100);
  server.use(2, 20);
  server.use(3, 3);
  expect(Object.fromEntries(server.othersBytes)).toEqual({ 1: 23, 2: 103, 3: 120 });
});
