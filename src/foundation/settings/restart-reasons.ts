/** Why a node setting can't be changed at run time. A new setting doesn't compile until it is here or in overrides.ts. */
import type { InternalName, SettingName } from './names.js';
import type { OverrideName } from './overrides.js';

const STORAGE = 'the log and checkpoints are opened at startup';
const ADDRESS = 'the node binds its addresses and registers them with the cluster at startup';
const PROCESSES = 'ports, memory and data directories are divided among the processes when they start';
const JOINING = 'it tells a starting node how to find or create its cluster';
const PROFILE = 'it describes one machine, and the node registers it with the cluster at startup';
const EXPOSURE = "it controls access to this machine, so a cluster login isn't enough to change it";
const UNLOCKING = 'the master key unlocks the data directory at startup';
const TLS_FILE = "it is a path on this machine; the file's contents are reloaded when they change";
const TLS_MODE = 'open connections were accepted under the old value, and must be closed';
const AUDIT = 'an administrator must not be able to redirect or shorten the record of their own actions';
const COLLECTOR =
  "it decides where this machine sends traces and credentials, so a cluster login isn't enough to change it";
const ELECTIONS =
  'a wrong value on all nodes at once could prevent the stable leader that is needed to undo it';
const CLIENTS =
  'it follows from how applications are written, so it changes with a deployment rather than in an incident';

export const RESTART_REASONS: Readonly<Record<Exclude<SettingName, OverrideName | InternalName>, string>> = {
  data: STORAGE,
  storage: STORAGE,
  grpc: ADDRESS,
  peer: ADDRESS,
  resp: ADDRESS,
  http: ADDRESS,
  advertiseHost: ADDRESS,
  httpApi: EXPOSURE,
  httpHosts: EXPOSURE,
  insecure: EXPOSURE,
  processes: PROCESSES,
  processPorts: PROCESSES,
  join: JOINING,
  joinTokenFile: JOINING,
  rejoinIfRemoved: JOINING,
  single: JOINING,
  shards:
    'it is used only to create a cluster; afterward, use `quorate shard split` and `quorate shard merge`',
  replicas: 'it is used only to create a cluster; afterward, use the cluster setting `replicas`',
  'eviction.policy':
    'it is used only to create a cluster; afterward, use the cluster setting `eviction.policy`',
  rule: 'it is used only to create a cluster; afterward, use `quorate rules`',
  label: PROFILE,
  weight: PROFILE,
  reads: 'it is used only to create a cluster; afterward, use the cluster setting `reads`',
  'leader.zones': 'it is used only to create a cluster; afterward, use the cluster setting `leader.zones`',
  logLevel:
    'it is the level that the node starts with and returns to; `quorate log level` changes the level at run time',
  logFormat: "the program that reads a process's log expects one format",
  logKeys: "it keeps key names out of this machine's log, so a cluster login isn't enough to change it",
  'encryption.keyFile': UNLOCKING,
  'encryption.keyCommand': UNLOCKING,
  'tls.cert': TLS_FILE,
  'tls.key': TLS_FILE,
  'tls.ca': TLS_FILE,
  'tls.mode': TLS_MODE,
  'tls.clientAuth': TLS_MODE,
  'tls.grpc': TLS_MODE,
  'tls.http': TLS_MODE,
  'tls.peer': TLS_MODE,
  'auth.adminPasswordFile': 'it is used only to create a cluster; afterward, use `quorate user`',
  'auth.recovery': EXPOSURE,
  'audit.directory': AUDIT,
  'audit.filesKept': AUDIT,
  'tracing.endpoint': COLLECTOR,
  'tracing.headersFile': COLLECTOR,
  'raft.tickMs': ELECTIONS,
  'raft.electionTicks': ELECTIONS,
  'raft.diskStallMs': ELECTIONS,
  'log.sync': 'crash recovery must know whether the whole previous run synced its writes',
  'memory.max':
    'the journal, buffers and garbage collector are sized from it at startup; the cluster setting `memory.max` sets a lower limit at run time',
  'memory.maxItems':
    "it states one machine's capacity; leave it at 0, and the cluster setting `memory.maxItems` sets any limit at run time",
  'shutdown.timeoutMs': "the node's supervisor or service manager must allow at least as long",
  'feed.bytesMax': CLIENTS,
  'limits.commandBytesMax': CLIENTS,
  'limits.outputSoftBytesMax': CLIENTS,
  'limits.grpcConnectionsMax': CLIENTS,
  'limits.grpcStreamsMax': CLIENTS,
  'limits.grpcMessageBytesMax': CLIENTS,
};
