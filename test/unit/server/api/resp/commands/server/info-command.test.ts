import { describe, expect, it } from 'vitest';
import { percentileMicros } from '../../../../../../../src/server/api/resp/stats/statistics.js';
import { bulkText, multibulk, RespHarness } from '../../resp-harness.js';

/** The rows of a section. */
function rowsOf(harness: RespHarness, section: string): Record<string, string> {
  const text = bulkText(harness.ask(harness.connect(), `INFO ${section}\r\n`));
  const lines = text.split('\r\n').filter((line) => line !== '' && !line.startsWith('#'));
  return Object.fromEntries(lines.map((line) => line.split(/:(.*)/s).slice(0, 2) as [string, string]));
}

/** Names of the sections, in their order. */
function sectionsOf(harness: RespHarness, words: string): string[] {
  const text = bulkText(harness.ask(harness.connect(), `INFO${words}\r\n`));
  return [...text.matchAll(/^# (.*)\r$/gm)].map((found) => found[1] as string);
}

describe('INFO', () => {
  it("has Redis' sections in order, followed by the node's own", () => {
    const harness = new RespHarness();
    const byDefault = [
      'Server',
      'Clients',
      'Memory',
      'Persistence',
      'Threads',
      'Stats',
      'Replication',
      'CPU',
      'Hotkeys',
      'Modules',
    ];
    const rest = ['Errorstats', 'Cluster', 'Keyspace', 'Raft'];
    expect(sectionsOf(harness, '')).toEqual([...byDefault, ...rest]);
    expect(sectionsOf(harness, ' default')).toEqual([...byDefault, ...rest]);
    const all = [...byDefault, 'Commandstats', 'Errorstats', 'Latencystats', 'Cluster', 'Keyspace', 'Raft'];
    expect(sectionsOf(harness, ' all')).toEqual(all);
    expect(sectionsOf(harness, ' everything')).toEqual(all);
    expect(sectionsOf(harness, ' raft CLIENTS nosuch')).toEqual(['Clients', 'Raft']);
    expect(sectionsOf(harness, ' nosuch')).toEqual([]);
  });

  it('counts subscribers, watched keys and socket reads, and has fields for features that Quorate lacks', () => {
    const harness = new RespHarness();
    harness.ask(harness.connect(), 'SUBSCRIBE c\r\n');
    harness.ask(harness.connect(), 'WATCH a b\r\n');
    expect(rowsOf(harness, 'default')).toMatchObject({
      pubsub_clients: '1',
      watching_clients: '1',
      total_watched_keys: '2',
      total_reads_processed: '3',
      io_thread_0: 'clients=3,reads=3,writes=2',
      multiplexing_api: 'libuv',
      used_memory_functions: '0',
      expired_stale_perc: '0.00',
    });
  });

  it('counts compiled scripts, until SCRIPT FLUSH frees them', () => {
    const harness = new RespHarness();
    harness.ask(harness.connect(), 'SCRIPT LOAD return\r\n');
    expect(Number(rowsOf(harness, 'memory')['used_memory_lua'])).toBeGreaterThan(1000);
    harness.ask(harness.connect(), 'SCRIPT FLUSH\r\n');
    expect(rowsOf(harness, 'memory')).toMatchObject({ used_memory_lua: '0', used_memory_scripts: '0' });
  });

  it('separates sections by an empty line', () => {
    const harness = new RespHarness();
    expect(bulkText(harness.ask(harness.connect(), 'INFO modules cluster keyspace\r\n'))).toBe(
      '# Modules\r\n\r\n# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\ndb0:keys=41,expires=3,avg_ttl=1000\r\n',
    );
  });

  it('waits for the keys of other nodes, and keeps the order of replies', () => {
    const harness = new RespHarness();
    harness.node.knowsKeys = false;
    const client = harness.connect();
    expect(harness.ask(client, 'INFO cluster\r\n')).toBe('$30\r\n# Cluster\r\ncluster_enabled:0\r\n\r\n');
    expect(harness.ask(client, 'INFO keyspace\r\nPING\r\n')).toBe('');
    harness.node.counts[0]?.();
    harness.settle();
    expect(client.text).toMatch(/# Keyspace\r\ndb0:keys=41,expires=3,avg_ttl=1000\r\n\r\n\+PONG\r\n$/);
  });

  it("shows the node's memory, checkpoint and CPU figures", () => {
    const harness = new RespHarness();
    expect(rowsOf(harness, 'server')).toMatchObject({
      redis_version: '8.6.2',
      process_id: '77',
      tcp_port: '6379',
    });
    expect(rowsOf(harness, 'server')['run_id']).toMatch(/^[0-9a-f]{40}$/);
    expect(rowsOf(harness, 'server')['run_id']).toBe(rowsOf(harness, 'server')['run_id']);
    expect(rowsOf(harness, 'memory')).toMatchObject({
      used_memory: '3000000',
      used_memory_human: '2.86M',
      used_memory_peak_time: '1699998000',
      used_memory_peak_perc: '75.00%',
      used_memory_dataset_perc: '50.00%',
      compression_saved_bytes: '700000',
      maxmemory_human: '0B',
      allocator_frag_ratio: '1.25',
      allocator_frag_bytes: '800000',
      allocator_rss_ratio: '1.50',
      rss_overhead_ratio: '50.00',
      mem_fragmentation_ratio: '100.00',
      mem_fragmentation_bytes: '297000000',
      active_defrag_running: '1',
    });
    harness.ask(harness.connect(), multibulk('SCRIPT', 'LOAD', 'return 1'));
    expect(rowsOf(harness, 'memory')).toMatchObject({
      number_of_cached_scripts: '1',
      used_memory_scripts: '8',
    });
    expect(rowsOf(harness, 'persistence')).toMatchObject({
      rdb_changes_since_last_save: '12',
      rdb_last_save_time: '1699999000',
    });
    expect(rowsOf(harness, 'cpu')).toMatchObject({ used_cpu_sys: '0.250000', used_cpu_user: '1.500000' });
  });

  it('counts commands, errors, hits and misses, until CONFIG RESETSTAT', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.askAndWait(
      client,
      'SET k v\r\nGET k\r\nGET x\r\nINCR k\r\nGET\r\nNOSUCH\r\nAUTH other x\r\nRESET\r\n',
    );
    expect(rowsOf(harness, 'stats')).toMatchObject({
      total_connections_received: '2',
      keyspace_hits: '1',
      keyspace_misses: '1',
      total_error_replies: '4',
      expired_keys: '5',
      evicted_keys: '6',
    });
    expect(rowsOf(harness, 'errorstats')).toEqual({
      errorstat_ERR: 'count=3',
      errorstat_WRONGPASS: 'count=1',
    });
    expect(rowsOf(harness, 'commandstats')).toMatchObject({
      cmdstat_get: 'calls=2,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0',
      cmdstat_incr: 'calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1',
    });
    expect(harness.ask(client, 'CONFIG RESETSTAT\r\n')).toBe('+OK\r\n');
    expect(rowsOf(harness, 'stats')).toMatchObject({
      keyspace_hits: '0',
      total_error_replies: '0',
      expired_keys: '0',
    });
    expect(rowsOf(harness, 'errorstats')).toEqual({});
    expect(rowsOf(harness, 'commandstats')['cmdstat_get']).toBeUndefined();
    harness.ask(client, 'AUTH default x\r\nGET k\r\n');
    expect(rowsOf(harness, 'commandstats')['cmdstat_get']).toMatch(/^calls=1,/);
  });

  it('commands per second cover the last few seconds, however often INFO is called', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    for (let second = 0; second < 5; second++) {
      harness.ask(client, 'PING\r\n'.repeat(100));
      harness.time.advance(1_000);
    }
    expect(rowsOf(harness, 'stats')['instantaneous_ops_per_sec']).toBe('100');
    for (let second = 0; second < 4; second++) harness.time.advance(1_000);
    expect(rowsOf(harness, 'stats')['instantaneous_ops_per_sec']).toBe('0');
  });

  it('latencystats measures the time from reading a command to its reply', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    harness.send(client, multibulk('GET', 'k'));
    harness.time.mono += 20;
    harness.settle();
    expect(rowsOf(harness, 'latencystats')['latency_percentiles_usec_get']).toMatch(/^p50=.*,p99=.*,p99.9=/);
    expect(rowsOf(harness, 'commandstats')['cmdstat_get']).toMatch(
      /^calls=1,usec=20000,usec_per_call=20000.00,/,
    );
  });
});

describe('percentiles', () => {
  it('are interpolated within a bucket', () => {
    const figures = { name: 'get', calls: 10, micros: 0, rejected: 0, failed: 0 };
    const counts = new Float64Array(18);
    counts[0] = 5; // up to 50 µs
    counts[1] = 5; // up to 100 µs
    expect([0.1, 0.5, 1].map((part) => percentileMicros({ ...figures, counts }, part))).toEqual([
      10, 50, 100,
    ]);
  });
});

it('without the key counts, INFO omits their section, and fails if it was asked for', () => {
  const harness = new RespHarness();
  harness.node.countKeys = (done) => {
    harness.time.soon(() => done(null));
    return null;
  };
  const all = harness.ask(harness.connect(), 'INFO\r\n');
  expect([all.includes('# Server'), all.includes('# Keyspace')]).toEqual([true, false]);
  expect(harness.ask(harness.connect(), 'INFO keyspace\r\n')).toMatch(/^-TRYAGAIN /);
});
