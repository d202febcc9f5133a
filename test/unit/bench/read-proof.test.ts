/**
 * Reads count only if ReadIndex rounds covered them. The proof must fail for servers that reply without a quorum check.
 */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';

import { readCountersOf, findReadProblem } from '../../../scripts/bench/processes/read-proof.js';

const ZERO = {
  confirmed: 0,
  rounds: 0,
  inLog: 0,
  inTransactions: 0,
  readTransactions: 0,
  writeTransactions: 0,
};

describe('reads', () => {
  it('count when each was confirmed and there were enough rounds', () => {
    expect(findReadProblem(ZERO, { ...ZERO, confirmed: 1000, rounds: 100 }, 1000, 64)).toBeNull();
    expect(
      findReadProblem(
        { ...ZERO, confirmed: 500, rounds: 40 },
        { ...ZERO, confirmed: 1500, rounds: 56 },
        1000,
        64,
      ),
    ).toBeNull();
  });

  it('are rejected when one was not confirmed', () => {
    expect(findReadProblem(ZERO, { ...ZERO, confirmed: 999, rounds: 999 }, 1000, 64)).toBe(
      'not linearizable: 999 of 1000 reads were confirmed by a ReadIndex round',
    );
  });

  it('are rejected when the confirmations are those of an earlier run', () => {
    const before = { ...ZERO, confirmed: 5000, rounds: 500 };
    expect(findReadProblem(before, before, 1000, 64)).toContain('0 of 1000');
  });

  it('are rejected when fewer rounds ran than the open reads allow', () => {
    expect(findReadProblem(ZERO, { ...ZERO, confirmed: 1000, rounds: 15 }, 1000, 64)).toContain(
      'at least 16',
    );
    expect(findReadProblem(ZERO, { ...ZERO, confirmed: 1000, rounds: 0 }, 1000, Infinity)).toContain(
      'at least 1',
    );
  });

  it('that went through the log need no round, and excuse no other read', () => {
    const after = { ...ZERO, confirmed: 40, rounds: 4, inLog: 960 };
    expect(findReadProblem(ZERO, after, 1000, 64)).toBeNull();
    expect(findReadProblem(ZERO, { ...after, inLog: 959 }, 1000, 64)).toContain('40 of 41');
    expect(findReadProblem({ ...ZERO, inLog: 960 }, after, 1000, 64)).toContain('40 of 1000');
    expect(findReadProblem(ZERO, { ...ZERO, confirmed: 40, rounds: 0, inLog: 960 }, 1000, 64)).toContain(
      'at least 1',
    );
  });

  it('in a transaction share its requests, which must be confirmed in two shards', () => {
    const after = { ...ZERO, confirmed: 140, rounds: 10, inTransactions: 900, readTransactions: 20 };
    expect(findReadProblem(ZERO, after, 1000, 64)).toBeNull();
    expect(findReadProblem(ZERO, { ...after, confirmed: 139 }, 1000, 64)).toContain('139 of 140');
    expect(findReadProblem(ZERO, { ...after, inTransactions: 899 }, 1000, 64)).toContain('140 of 141');
  });

  it('are rejected when fewer transactions ran than the open reads allow', () => {
    const after = { ...ZERO, confirmed: 100, rounds: 10, inTransactions: 1000, readTransactions: 15 };
    expect(findReadProblem(ZERO, after, 1000, 64)).toContain('15 transactions for 1000 reads');
    expect(findReadProblem(ZERO, { ...after, writeTransactions: 1 }, 1000, 64)).toBeNull();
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
          findReadProblem(ZERO, { ...ZERO, confirmed: reads, rounds: filled.length }, reads, 64),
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
    'quorate_client_reads_total{path="cross_shard"} 30\n' +
    'quorate_client_reads_total{path="local"} 50\n' +
    'quorate_cross_shard_attempts_total{outcome="read"} 2\n' +
    'quorate_cross_shard_attempts_total{outcome="committed"} 1\n' +
    'quorate_cross_shard_attempts_total{outcome="conflict"} 50\n' +
    `quorate_raft_read_index_latency_seconds_bucket{le="0.1"} 99\n` +
    `quorate_raft_read_index_latency_seconds_count ${rounds}\n`;

  it('are summed over the nodes', () => {
    expect(readCountersOf([page(3, 2), page(10, 4)])).toEqual({
      confirmed: 13,
      rounds: 6,
      inLog: 14,
      inTransactions: 60,
      readTransactions: 4,
      writeTransactions: 2,
    });
  });

  it('must exist, because a server without them proves nothing', () => {
    expect(() => readCountersOf([page(3, 2), 'quorate_ready 1\n'])).toThrow('not linearizable');
  });
});
