/**
 * Reads count only if ReadIndex rounds covered them. The proof must fail for servers that reply without a quorum check.
 */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';

import { readCountersOf, findReadProblem } from '../../../scripts/bench/processes/read-proof.js';

const ZERO = { confirmed: 0, rounds: 0, inLog: 0 };

describe('reads', () => {
  it('count when each was confirmed and there were enough rounds', () => {
    expect(findReadProblem(ZERO, { confirmed: 1000, rounds: 100, inLog: 0 }, 1000, 64)).toBeNull();
    expect(
      findReadProblem(
        { confirmed: 500, rounds: 40, inLog: 0 },
        { confirmed: 1500, rounds: 56, inLog: 0 },
        1000,
        64,
      ),
    ).toBeNull();
  });

  it('are rejected when one was not confirmed', () => {
    expect(findReadProblem(ZERO, { confirmed: 999, rounds: 999, inLog: 0 }, 1000, 64)).toBe(
      'not linearizable: 999 of 1000 reads were confirmed by a ReadIndex round',
    );
  });

  it('are rejected when the confirmations are those of an earlier run', () => {
    const before = { confirmed: 5000, rounds: 500, inLog: 0 };
    expect(findReadProblem(before, before, 1000, 64)).toContain('0 of 1000');
  });

  it('are rejected when fewer rounds ran than the open reads allow', () => {
    expect(findReadProblem(ZERO, { confirmed: 1000, rounds: 15, inLog: 0 }, 1000, 64)).toContain(
      'at least 16',
    );
    expect(findReadProblem(ZERO, { confirmed: 1000, rounds: 0, inLog: 0 }, 1000, Infinity)).toContain(
      'at least 1',
    );
  });

  it('that went through the log need no round, and excuse no other read', () => {
    const after = { confirmed: 40, rounds: 4, inLog: 960 };
    expect(findReadProblem(ZERO, after, 1000, 64)).toBeNull();
    expect(findReadProblem(ZERO, { ...after, inLog: 959 }, 1000, 64)).toContain('40 of 41');
    expect(findReadProblem({ ...ZERO, inLog: 960 }, after, 1000, 64)).toContain('40 of 1000');
    expect(findReadProblem(ZERO, { confirmed: 40, rounds: 0, inLog: 960 }, 1000, 64)).toContain('at least 1');
  });

  it('need no rounds if there were none', () => {
    expect(findReadProblem(ZERO, ZERO, 0, 64)).toBeNull();
  });

  it('of an honest server always count, however its rounds were filled', async () => {
    const fills = fc.array(fc.integer({ min: 1, max: 64 }), { minLength: 1, maxLength: 200 });
    await fc.assert(
      fc.property(fills, (filled) => {
        const reads = filled.reduce((sum, count) => sum + count, 0);
        expect(
          findReadProblem(ZERO, { confirmed: reads, rounds: filled.length, inLog: 0 }, reads, 64),
        ).toBeNull();
      }),
    );
  });
});

describe('the counters', () => {
  const page = (reads: number, rounds: number): string =>
    `quorate_raft_reads_total{kind="quorum"} ${reads - 1}\n` +
    'quorate_raft_reads_total{kind="follower"} 1\n' +
    'quorate_raft_reads_total{kind="lease"} 50\n' +
    'quorate_raft_reads_in_log_total 7\n' +
    `quorate_raft_read_index_latency_seconds_bucket{le="0.1"} 99\n` +
    `quorate_raft_read_index_latency_seconds_count ${rounds}\n`;

  it('are summed over the nodes', () => {
    expect(readCountersOf([page(3, 2), page(10, 4)])).toEqual({
      confirmed: 13,
      rounds: 6,
      inLog: 14,
    });
  });

  it('must exist, because a server without them proves nothing', () => {
    expect(() => readCountersOf([page(3, 2), 'quorate_ready 1\n'])).toThrow('not linearizable');
  });
});
