/**
 * The INFO command, which reports this node's statistics in Redis' sections, plus one section that is specific to
 * Quorate.
 */
import { loadedPercent, type ByteWriter, type NodeId } from '../../../../../foundation/base/index.js';
import { Outcome, textOf, writeError, writeVerbatim } from '../../../../../shard/protocol/index.js';
import { REDIS_VERSION } from '../../../../../shard/kv/index.js';
import type { CommandContext, CommandServer, NodeCommand } from '../../command-context.js';
import type { CheckpointFacts, DatabaseFacts, InfoRow, NodeFacts } from '../../node-operations.js';
import { percentileMicros, type Totals } from '../../stats/statistics.js';
import { clientTypeOf } from '../client-list.js';
import { listedLeaderOf } from '../cluster-commands.js';
import type { ListedNode } from '../cluster-topology.js';
import { sentinelRows } from '../sentinel-command.js';

// The sections of INFO. A field has its Redis name if the node has an equivalent value. Quorate has no forks and no
// master-replica replication. Fields about these features have the values that Redis shows when the feature is unused.
//
// `used_memory` is the memory of the tables, which `maxmemory` limits. The process uses more, as `used_memory_rss`
// shows. The `allocator_*` fields describe the tables' arenas. `mem_fragmentation_bytes` is `used_memory_rss` minus
// `used_memory`, so its ratio means little on a node with little data, as in Redis.
//
// Tools fail if a field is missing, so one that isn't measured is 0. It is omitted only if a 0 would be false, as for
// `Keysizes`, `subexpiry`, `expired_subkeys`, `total_blocking_keys` and the event loop's statistics.

const SECONDS_A_DAY = 86_400;
/** Redis' LRU clock counts seconds in 24 bits. */
const LRU_CLOCK_SECONDS = 2 ** 24;
const KIB = 1024;
const SIZE_UNITS = ['K', 'M', 'G', 'T'];
export const PERCENTILES = [50, 99, 99.9];
/** Redis' run IDs and replication IDs have 40 hexadecimal digits. */
const ID_DIGITS = 40;
const NO_ID = '0'.repeat(ID_DIGITS);

export interface InfoSource {
  readonly c: CommandContext;
  readonly facts: NodeFacts;
  readonly totals: Totals;
  /** The key counts for the whole cluster, by database. */
  readonly databases: readonly DatabaseFacts[];
}

export interface InfoSectionSpec {
  readonly name: string;
  /** Whether INFO without arguments includes the section. */
  readonly isShownByDefault: boolean;
  readonly rows: (source: InfoSource) => readonly InfoRow[];
}

function describeServer(c: CommandContext, databases: readonly DatabaseFacts[]): InfoSource {
  return { c, facts: c.server.node.facts(), totals: c.server.statistics.totals(), databases };
}

const INFO_SECTIONS: readonly InfoSectionSpec[] = [
  { name: 'Server', isShownByDefault: true, rows: serverRows },
  { name: 'Clients', isShownByDefault: true, rows: clientRows },
  { name: 'Memory', isShownByDefault: true, rows: memoryRows },
  { name: 'Persistence', isShownByDefault: true, rows: persistenceRows },
  { name: 'Threads', isShownByDefault: true, rows: threadRows },
  { name: 'Stats', isShownByDefault: true, rows: statsRows },
  { name: 'Replication', isShownByDefault: true, rows: replicationRows },
  { name: 'CPU', isShownByDefault: true, rows: cpuRows },
  { name: 'Hotkeys', isShownByDefault: true, rows: () => [] },
  { name: 'Modules', isShownByDefault: true, rows: () => [] },
  { name: 'Commandstats', isShownByDefault: false, rows: commandRows },
  { name: 'Errorstats', isShownByDefault: true, rows: errorRows },
  { name: 'Latencystats', isShownByDefault: false, rows: latencyRows },
  { name: 'Cluster', isShownByDefault: true, rows: clusterRows },
  { name: 'Keyspace', isShownByDefault: true, rows: keyspaceRows },
];

function serverRows({ c, facts }: Pick<InfoSource, 'c' | 'facts'>): readonly InfoRow[] {
  const { clock, runId } = c.server;
  const { host, port } = listenerOf(c);
  return [
    ['redis_version', REDIS_VERSION],
    ['redis_git_sha1', '00000000'],
    ['redis_git_dirty', 0],
    ['redis_build_id', '0000000000000000'],
    ['redis_mode', c.routing.redisMode],
    ['quorate_version', facts.version],
    ['quorate_node_id', facts.nodeId],
    ['quorate_cluster_id', facts.clusterId],
    ['os', facts.processStats.operatingSystem],
    ['arch_bits', 64],
    ['monotonic_clock', 'libuv'],
    ['multiplexing_api', 'libuv'],
    ['atomicvar_api', 'none'],
    ['gcc_version', '0.0.0'],
    ['process_id', facts.processStats.processId],
    ['process_supervised', 'no'],
    ['run_id', runId],
    ['tcp_port', port],
    ['server_time_usec', Math.floor(clock.wallMs() * 1000)],
    ['uptime_in_seconds', Math.floor(facts.uptimeSeconds)],
    ['uptime_in_days', Math.floor(facts.uptimeSeconds / SECONDS_A_DAY)],
    ['hz', 10],
    ['configured_hz', 10],
    ['lru_clock', Math.floor(clock.wallMs() / 1000) % LRU_CLOCK_SECONDS],
    ['executable', facts.processStats.executable],
    ['config_file', ''],
    ['io_threads_active', 0],
    ['listener0', `name=tcp,bind=${host},port=${port}`],
  ];
}

/** The address that the client connected to. */
export function listenerOf(c: CommandContext): { readonly host: string; readonly port: string } {
  const address = c.server.client(c.id)?.localAddress ?? ':0';
  const at = address.lastIndexOf(':');
  return { host: address.slice(0, at), port: address.slice(at + 1) };
}

/** Fields that count something that Quorate doesn't have or doesn't measure. */
function zeros(...names: string[]): InfoRow[] {
  return names.map((name) => [name, 0]);
}

function clientRows({ c }: InfoSource): readonly InfoRow[] {
  let inputBytesMax = 0;
  let unsentBytesMax = 0;
  let [paused, subscribers, watching, watchedKeys] = [0, 0, 0, 0];
  for (const { inputBytes, unsentBytes, waitsForPause, client } of c.server.clients()) {
    if (waitsForPause) paused++;
    if (clientTypeOf(client) === 'pubsub') subscribers++;
    if (client.transaction.watched !== null) watching++;
    watchedKeys += client.transaction.watched?.count ?? 0;
    inputBytesMax = Math.max(inputBytesMax, inputBytes);
    unsentBytesMax = Math.max(unsentBytesMax, unsentBytes);
  }
  return [
    ['connected_clients', c.server.clientCount],
    ['cluster_connections', 0],
    ['maxclients', c.server.settings.connectionsMax],
    ['client_recent_max_input_buffer', inputBytesMax],
    ['client_recent_max_output_buffer', unsentBytesMax],
    ['blocked_clients', c.server.gateway.blockedCount + paused],
    ['tracking_clients', c.server.tracking.counts.clients],
    ['pubsub_clients', subscribers],
    ['watching_clients', watching],
    ['clients_in_timeout_table', c.server.gateway.timedBlockedCount],
    ['total_watched_keys', watchedKeys],
  ];
}

export function clientBytesOf(server: CommandServer): number {
  let bytes = 0;
  for (const { inputBytes, unsentBytes } of server.clients()) bytes += inputBytes + unsentBytes;
  return bytes;
}

/** How much larger `bytes` is than `baseBytes`, as a ratio and as a difference. */
function excessRows(name: string, bytes: number, baseBytes: number): InfoRow[] {
  return [
    [`${name}_ratio`, ratioOf(bytes, baseBytes).toFixed(2)],
    [`${name}_bytes`, bytes - baseBytes],
  ];
}

/** It is 1 for a node that has nothing to compare with. */
export function ratioOf(bytes: number, baseBytes: number): number {
  return baseBytes === 0 ? 1 : bytes / baseBytes;
}

function memoryRows({ c, facts }: InfoSource): readonly InfoRow[] {
  const { processStats: figures, memory } = facts;
  const { tableBytes, tableBytesMax, dataBytes, arenas } = memory;
  const scripts = c.server.scripts.figures;
  const { compiledBytes } = c.server.scripts;
  return [
    ['used_memory', tableBytes],
    ['used_memory_human', describeBytes(tableBytes)],
    ['used_memory_rss', figures.residentBytes],
    ['used_memory_rss_human', describeBytes(figures.residentBytes)],
    ['used_memory_peak', tableBytesMax],
    ['used_memory_peak_human', describeBytes(tableBytesMax)],
    ['used_memory_peak_time', Math.floor(memory.peakAtMs / 1000)],
    ['used_memory_peak_perc', percent(tableBytes, tableBytesMax)],
    ['used_memory_overhead', tableBytes - dataBytes],
    ['used_memory_startup', 0],
    ['used_memory_dataset', dataBytes],
    ['used_memory_dataset_perc', percent(dataBytes, tableBytes)],
    ['allocator_allocated', arenas.allocatedBytes],
    ['allocator_active', arenas.activeBytes],
    ['allocator_resident', arenas.residentBytes],
    ['allocator_muzzy', 0],
    ['total_system_memory', figures.machineMemoryBytes],
    ['total_system_memory_human', describeBytes(figures.machineMemoryBytes)],
    // Between runs, Lua keeps only compiled code. Scripts and functions share one cache for it.
    ['used_memory_lua', compiledBytes],
    ['used_memory_vm_eval', compiledBytes],
    ['used_memory_vm_functions', 0],
    ['used_memory_vm_total', compiledBytes],
    ['used_memory_lua_human', describeBytes(compiledBytes)],
    ['used_memory_vm_total_human', describeBytes(compiledBytes)],
    ['used_memory_functions', 0],
    ['used_memory_scripts_eval', scripts.bytes],
    ['number_of_cached_scripts', scripts.count],
    ['number_of_functions', c.server.scripts.functions.figures.functions],
    ['number_of_libraries', c.server.scripts.functions.figures.libraries],
    ['used_memory_scripts', scripts.bytes],
    ['used_memory_scripts_human', describeBytes(scripts.bytes)],
    ['maxmemory', memory.bytesMax],
    ['maxmemory_human', describeBytes(memory.bytesMax)],
    ['maxmemory_policy', memory.policy],
    ...excessRows('allocator_frag', arenas.activeBytes, arenas.allocatedBytes),
    ...excessRows('allocator_rss', arenas.residentBytes, arenas.activeBytes),
    ...excessRows('rss_overhead', figures.residentBytes, arenas.residentBytes),
    ...excessRows('mem_fragmentation', figures.residentBytes, tableBytes),
    ['mem_not_counted_for_evict', 0],
    ['mem_replication_backlog', 0],
    ...zeros('mem_total_replication_buffers', 'mem_replica_full_sync_buffer', 'mem_cluster_links'),
    ['mem_clients_slaves', 0],
    ['mem_clients_normal', clientBytesOf(c.server)],
    ['mem_aof_buffer', 0],
    ['mem_allocator', 'v8'],
    ['active_defrag_running', Number(arenas.isDefragmenting)],
    ['lazyfree_pending_objects', 0],
    ['lazyfreed_objects', 0],
    ['compression_saved_bytes', memory.savedBytes],
  ];
}

/**
 * Writes are on disk before they are acknowledged, as with Redis' `appendfsync always`. Checkpoints take the place of
 * RDB saves.
 */
function persistenceRows({ facts }: InfoSource): readonly InfoRow[] {
  const { isLoading, load, isWriting, hasFailed, written, lastAtMs, newerEntries } = facts.checkpoints;
  return [
    ['loading', isLoading ? 1 : 0],
    ['async_loading', load !== null && !isLoading ? 1 : 0],
    ...zeros('current_cow_peak', 'current_cow_size', 'current_cow_size_age'),
    ['current_fork_perc', '0.00'],
    ...zeros('current_save_keys_processed', 'current_save_keys_total'),
    ['rdb_changes_since_last_save', newerEntries],
    ['rdb_bgsave_in_progress', isWriting ? 1 : 0],
    ['rdb_last_save_time', Math.floor(lastAtMs / 1000)],
    ['rdb_last_bgsave_status', hasFailed ? 'err' : 'ok'],
    ['rdb_last_bgsave_time_sec', -1],
    ['rdb_current_bgsave_time_sec', -1],
    ['rdb_saves', written],
    ...zeros('rdb_last_cow_size', 'rdb_last_load_keys_expired', 'rdb_last_load_keys_loaded'),
    ['aof_enabled', facts.isInMemory === true ? 0 : 1],
    ['aof_rewrite_in_progress', 0],
    ['aof_rewrite_scheduled', 0],
    ['aof_last_rewrite_time_sec', -1],
    ['aof_current_rewrite_time_sec', -1],
    ['aof_last_bgrewrite_status', 'ok'],
    ['aof_last_write_status', 'ok'],
    ...zeros('aof_rewrites', 'aof_rewrites_consecutive_failures', 'aof_last_cow_size'),
    ...zeros('module_fork_in_progress', 'module_fork_last_cow_size'),
    ...(load === null ? [] : loadingRows(load)),
  ];
}

function loadingRows(load: NonNullable<CheckpointFacts['load']>): readonly InfoRow[] {
  return [
    ['loading_start_time', Math.floor(load.startedAtMs / 1000)],
    ['loading_total_bytes', load.totalBytes],
    ['loading_rdb_used_mem', 0],
    ['loading_loaded_bytes', load.loadedBytes],
    ['loading_loaded_perc', loadedPercent(load).toFixed(2)],
    // Clients wait this long before they ask again.
    ['loading_eta_seconds', Math.max(1, load.leftSeconds)],
  ];
}

/** All clients share one thread. */
function threadRows({ c, totals: { reads, writes } }: InfoSource): readonly InfoRow[] {
  return [['io_thread_0', `clients=${c.server.clientCount},reads=${reads},writes=${writes}`]];
}

function statsRows({ c, facts, totals }: InfoSource): readonly InfoRow[] {
  const { rates, errors } = c.server.statistics;
  const { subscriptions } = c.server.messages;
  const tracking = c.server.tracking.counts;
  const { commands, bytesIn, bytesOut } = rates.perSecond;
  return [
    ['total_connections_received', totals.connections],
    ['total_commands_processed', totals.commands],
    ['instantaneous_ops_per_sec', Math.round(commands)],
    ['total_net_input_bytes', totals.bytesIn],
    ['total_net_output_bytes', totals.bytesOut],
    ['total_net_repl_input_bytes', 0],
    ['total_net_repl_output_bytes', 0],
    ['instantaneous_input_kbps', (bytesIn / KIB).toFixed(2)],
    ['instantaneous_output_kbps', (bytesOut / KIB).toFixed(2)],
    ['instantaneous_input_repl_kbps', '0.00'],
    ['instantaneous_output_repl_kbps', '0.00'],
    ['rejected_connections', totals.rejectedConnections],
    ['sync_full', 0],
    ['sync_partial_ok', 0],
    ['sync_partial_err', 0],
    ['expired_keys', totals.expiredKeys],
    // A command only hides an expired key, so all of them are removed in the background.
    ['expired_keys_active', totals.expiredKeys],
    ['evicted_keys', totals.evictedKeys],
    ['expired_stale_perc', '0.00'],
    ...zeros('expired_time_cap_reached_count', 'expire_cycle_cpu_milliseconds'),
    ...zeros('total_eviction_exceeded_time', 'current_eviction_exceeded_time'),
    ['evicted_clients', totals.evictedClients],
    ['evicted_scripts', totals.evictedScripts],
    ['keyspace_hits', totals.hits],
    ['keyspace_misses', totals.misses],
    ['pubsub_channels', countOf(subscriptions.names('channel'))],
    ['pubsub_patterns', countOf(subscriptions.names('pattern'))],
    ['pubsubshard_channels', countOf(subscriptions.names('shardChannel'))],
    ['latest_fork_usec', 0],
    ['total_forks', 0],
    ['migrate_cached_sockets', 0],
    ['slave_expires_tracked_keys', 0],
    ['active_defrag_hits', facts.memory.arenas.movedCount],
    ...zeros('active_defrag_misses', 'active_defrag_key_hits', 'active_defrag_key_misses'),
    ...zeros('total_active_defrag_time', 'current_active_defrag_time'),
    ['tracking_total_keys', tracking.keys],
    ['tracking_total_items', tracking.pairs],
    ['tracking_total_prefixes', tracking.prefixes],
    ['unexpected_error_replies', 0],
    ['total_error_replies', errors.total],
    ['total_reads_processed', totals.reads],
    ['total_writes_processed', totals.writes],
    ...zeros('io_threaded_reads_processed', 'io_threaded_writes_processed'),
    ...zeros('io_threaded_total_prefetch_batches', 'io_threaded_total_prefetch_entries'),
    ...zeros('dump_payload_sanitizations', 'reply_buffer_shrinks', 'reply_buffer_expands'),
    // An oversized command gets an error instead.
    ['client_query_buffer_limit_disconnections', 0],
    ['client_output_buffer_limit_disconnections', totals.slowClients],
    ['acl_access_denied_auth', totals.deniedLogins],
    ['acl_access_denied_cmd', totals.deniedCommands],
    ['acl_access_denied_key', totals.deniedKeys],
    ['acl_access_denied_channel', totals.deniedChannels],
  ];
}

/**
 * The role is that of ROLE. A master counts no replicas, because programs expect a `slaveN` line for each one that
 * `connected_slaves` counts.
 */
function replicationRows({ c, facts }: InfoSource): readonly InfoRow[] {
  const leader = listedLeaderOf(c);
  return [
    ['role', leader === null ? 'master' : 'slave'],
    ...(leader === null ? [] : replicaRows(leader)),
    ['connected_slaves', 0],
    ['master_failover_state', 'no-failover'],
    ['master_replid', hexadecimalId(facts.clusterId)],
    ['master_replid2', NO_ID],
    ['master_repl_offset', 0],
    ['second_repl_offset', -1],
    ['repl_backlog_active', 0],
    ['repl_backlog_size', 0],
    ['repl_backlog_first_byte_offset', 0],
    ['repl_backlog_histlen', 0],
  ];
}

function replicaRows({ host, port, isReached }: ListedNode): readonly InfoRow[] {
  return [
    ['master_host', host],
    ['master_port', port],
    ['master_link_status', isReached ? 'up' : 'down'],
    ...zeros('master_last_io_seconds_ago', 'master_sync_in_progress', 'slave_repl_offset'),
    ['slave_read_only', 1],
  ];
}

function cpuRows({ facts }: Pick<InfoSource, 'facts'>): readonly InfoRow[] {
  const { systemCpuSeconds, userCpuSeconds } = facts.processStats;
  return [
    ['used_cpu_sys', systemCpuSeconds.toFixed(6)],
    ['used_cpu_user', userCpuSeconds.toFixed(6)],
    ['used_cpu_sys_children', '0.000000'],
    ['used_cpu_user_children', '0.000000'],
  ];
}

function commandRows({ c }: InfoSource): readonly InfoRow[] {
  return c.server.statistics.commands.all().map(({ name, calls, micros, rejected, failed }) => {
    const perCall = (calls === 0 ? 0 : micros / calls).toFixed(2);
    const counts = `rejected_calls=${rejected},failed_calls=${failed}`;
    return [`cmdstat_${name}`, `calls=${calls},usec=${micros},usec_per_call=${perCall},${counts}`];
  });
}

function errorRows({ c }: InfoSource): readonly InfoRow[] {
  return c.server.statistics.errors.all().map(([word, count]) => [`errorstat_${word}`, `count=${count}`]);
}

function latencyRows({ c }: InfoSource): readonly InfoRow[] {
  return c.server.statistics.commands
    .all()
    .filter(({ calls }) => calls > 0)
    .map((figures) => {
      const times = PERCENTILES.map((p) => `p${p}=${percentileMicros(figures, p / 100).toFixed(3)}`);
      return [`latency_percentiles_usec_${figures.name}`, times.join(',')];
    });
}

function clusterRows({ c }: InfoSource): readonly InfoRow[] {
  return [['cluster_enabled', c.routing.mode === 'moved' ? 1 : 0]];
}

function keyspaceRows({ databases }: InfoSource): readonly InfoRow[] {
  return databases.map(({ database, keys, expires, averageTtlMs }) => [
    `db${database}`,
    `keys=${keys},expires=${expires},avg_ttl=${Math.round(averageTtlMs)}`,
  ]);
}

/** Formats a size like Redis' `_human` fields. */
export function describeBytes(bytes: number): string {
  if (bytes < KIB) return `${bytes}B`;
  let value = bytes / KIB;
  let unit = 0;
  while (value >= KIB && unit < SIZE_UNITS.length - 1) {
    value /= KIB;
    unit++;
  }
  return `${value.toFixed(2)}${SIZE_UNITS[unit] as string}`;
}

function countOf(names: Iterable<string>): number {
  return [...names].length;
}

function percent(part: number, whole: number): string {
  return `${((whole === 0 ? 0 : part / whole) * 100).toFixed(2)}%`;
}

function hexadecimalId(text: string): string {
  return text
    .replace(/[^0-9a-f]/g, '')
    .padEnd(ID_DIGITS, '0')
    .slice(0, ID_DIGITS);
}

/** The argument that selects the default sections. */
const DEFAULT = 'default';
const KEYSPACE = 'keyspace';
const UNCOUNTED = 'TRYAGAIN no replica of some shard reported its keys in time';
/** The arguments that select every section. */
const EVERYTHING: ReadonlySet<string> = new Set(['all', 'everything']);

type IsWanted = (name: string, isShownByDefault: boolean) => boolean;

function namedSections(c: CommandContext): Set<string> {
  const wanted = new Set<string>();
  for (let i = 1; i < c.args.count; i++) wanted.add(textOf(c.args, i).toLowerCase());
  return wanted;
}

function filterOf(wanted: ReadonlySet<string>): IsWanted {
  const isEverything = [...wanted].some((word) => EVERYTHING.has(word));
  const isDefault = wanted.size === 0 || wanted.has(DEFAULT);
  return (name, isShownByDefault) =>
    isEverything || (isDefault && isShownByDefault) || wanted.has(name.toLowerCase());
}

function runInfo(c: CommandContext): void {
  const wanted = namedSections(c);
  const isWanted = filterOf(wanted);
  const { version } = c.client;
  const write = (w: ByteWriter, databases: readonly DatabaseFacts[] | null): Outcome => {
    if (databases === null && wanted.has(KEYSPACE)) {
      writeError(w, UNCOUNTED);
      return Outcome.error;
    }
    // Clients send a plain INFO when they connect, so it works without the key counts.
    const isShown: typeof isWanted = (name, isShownByDefault) =>
      isWanted(name, isShownByDefault) && (databases !== null || name.toLowerCase() !== KEYSPACE);
    writeVerbatim(w, version, describe(c, databases ?? [], isShown));
    return Outcome.ok;
  };
  // The key counts may have to be fetched from other nodes.
  const databases = isWanted(KEYSPACE, true)
    ? c.server.node.countKeys((found) => reply((w) => write(w, found)))
    : [];
  if (databases !== null) return c.endReply(write(c.beginReply(), databases));
  const reply = c.replyOnceDone();
}

function describe(c: CommandContext, databases: readonly DatabaseFacts[], isWanted: IsWanted): string {
  const source = describeServer(c, databases);
  const texts: string[] = [];
  const add = (name: string, rows: readonly InfoRow[]): void => {
    texts.push(sectionText(name, rows));
  };
  for (const { name, isShownByDefault, rows } of INFO_SECTIONS) {
    if (isWanted(name, isShownByDefault)) add(name, rows(source));
  }
  for (const { name, rows } of source.facts.sections) if (isWanted(name, true)) add(name, rows);
  return texts.join('\r\n');
}

function sectionText(name: string, rows: readonly InfoRow[]): string {
  return `# ${name}\r\n${rows.map(([key, value]) => `${key}:${value}\r\n`).join('')}`;
}

/** INFO on a Sentinel listener, which says nothing about the data or its clients. */
export function runSentinelInfo(c: CommandContext): void {
  const { server } = c;
  const isWanted = filterOf(namedSections(c));
  const write = (w: ByteWriter, primary: NodeId): Outcome => {
    const source = { c, facts: server.node.facts() };
    const sections: Record<string, readonly InfoRow[]> = {
      Server: serverRows(source),
      Clients: [
        ['connected_clients', server.sentinelClientCount],
        ['maxclients', server.settings.sentinelConnectionsMax],
        ['blocked_clients', 0],
      ],
      Stats: [
        ['pubsub_channels', countOf(server.sentinelEvents.names('channel'))],
        ['pubsub_patterns', countOf(server.sentinelEvents.names('pattern'))],
      ],
      CPU: cpuRows(source),
      Sentinel: sentinelRows(c, primary),
    };
    const shown = Object.entries(sections).filter(([name]) => isWanted(name, true));
    writeVerbatim(w, c.client.version, shown.map(([name, rows]) => sectionText(name, rows)).join('\r\n'));
    return Outcome.ok;
  };
  if (!isWanted('Sentinel', true)) return c.endReply(write(c.beginReply(), 0));
  const reply = c.replyOnceDone();
  server.sentinel.find((primary) => reply((w) => write(w, primary)));
}

export const INFO_COMMAND: NodeCommand = {
  name: 'info',
  group: 'server',
  since: '1.0.0',
  summary: "Get this node's status and statistics",
  run: runInfo,
};
