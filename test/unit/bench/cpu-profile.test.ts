/**
 * Computes self time from a CPU profile by function and by module, within a time window. Idle time is reported
 * separately.
 */
import { describe, expect, it } from 'vitest';

import { describeProfile, moduleOf, summarizeProfiles } from '../../../scripts/bench/profile/cpu-profile.js';
import type { CpuProfile } from '../../../scripts/bench/profile/cpu-profile.js';

const frame = (id: number, functionName: string, url: string): CpuProfile['nodes'][number] => ({
  id,
  callFrame: { functionName, url, lineNumber: 0 },
});

const PROFILE: CpuProfile = {
  nodes: [
    frame(1, '(idle)', ''),
    frame(2, 'apply', 'file:///x/dist/src/shard/kv/kv.js'),
    frame(3, 'apply', 'file:///x/dist/src/shard/kv/kv.js'), // the same function, called from elsewhere
    frame(4, 'writev', ''),
    frame(5, '', 'file:///x/node_modules/@grpc/grpc-js/build/src/call.js'),
  ],
  startTime: 1000,
  // Samples at 1000, 1100, 1300, 1600, 2000; the last one has no end.
  samples: [1, 2, 3, 4, 5],
  timeDeltas: [0, 100, 200, 300, 400],
};

describe('a profile', () => {
  it('charges each function the time until the next sample, and reports idle time separately', () => {
    const summary = summarizeProfiles([PROFILE]);
    expect(summary.idleMs).toBeCloseTo(0.1);
    expect(summary.busyMs).toBeCloseTo(0.9);
    expect(
      summary.functions.map(({ name, module, selfMs }) => [name, module, Math.round(selfMs * 1000)]),
    ).toEqual([
      ['apply', 'src/shard/kv', 500],
      ['writev', 'native', 400],
    ]);
    expect(summary.functions[0]?.share).toBeCloseTo(5 / 9);
  });

  it('is summed over nodes', () => {
    const summary = summarizeProfiles([PROFILE, PROFILE]);
    expect(summary.modules.map(({ module, selfMs }) => [module, Math.round(selfMs * 1000)])).toEqual([
      ['src/shard/kv', 1000],
      ['native', 800],
    ]);
  });

  it('counts only what lies in the window', () => {
    const summary = summarizeProfiles([PROFILE], 1200, 1500);
    expect(summary.functions.map(({ name, selfMs }) => [name, Math.round(selfMs * 1000)])).toEqual([
      ['apply', 300],
    ]);
    expect(summary.idleMs).toBe(0);
  });

  it('is printed with percentages, even when empty', () => {
    expect(describeProfile(summarizeProfiles([PROFILE]), 5)).toMatch(/55\.6 % {2}apply {2}src\/shard\/kv/);
    expect(describeProfile(summarizeProfiles([]), 5)).toContain('0.0 % busy');
  });
});

describe('the module of a function', () => {
  it.each([
    ['apply', 'file:///x/dist/src/server/api/resp/parser.js', 'src/server/api/resp'],
    ['main', 'file:///x/dist/src/server.js', 'src/server'],
    ['f', 'file:///x/node_modules/classic-level/index.js', 'classic-level'],
    ['f', 'file:///x/node_modules/@grpc/grpc-js/build/src/call.js', '@grpc/grpc-js'],
    ['emit', 'node:events', 'node:events'],
    ['run', 'node:internal/process/task_queues', 'node:internal'],
    ['(garbage collector)', '', 'v8'],
    ['writev', '', 'native'],
  ])('%s in "%s" is %s', (name, url, module) => {
    expect(moduleOf(name, url)).toBe(module);
  });
});
