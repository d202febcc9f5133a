/**
 * Lists every command with its summary and the module that defines it (runtime/command-setup.ts). A module is loaded
 * only when its command is used, because loading all of them takes longer than printing the help.
 */
import type { Command } from 'commander';

import type { CliDeps } from './runtime/cli-deps.js';
import {
  addExamplesToHelp,
  ClusterCommands,
  type CommandSetup,
  type DefineCommand,
} from './runtime/command-setup.js';

type Row = readonly [summary: string, load: () => Promise<DefineCommand>];

// prettier-ignore
export const COMMANDS: Readonly<Record<string, Row>> = {
  dev: ['run a local cluster for development; data is kept between runs', async () => (await import('./commands/dev/dev-command.js')).define],
  server: ['run a node', async () => (await import('./commands/server.js')).define],
  proxy: ['run a sidecar that hides node failures from Redis clients', async () => (await import('./commands/proxy.js')).define],
  init: ['create a cluster from nodes that are waiting to be initialized', async () => (await import('./commands/init.js')).define],
  'join-token': ['create a token that lets servers join the cluster', async () => (await import('./commands/join-token.js')).define],
  status: ['show the state of the cluster and any problems', async () => (await import('./commands/status.js')).define],
  top: ['watch throughput, latency, leaders, lag and moves, or hot and big keys', async () => (await import('./commands/top.js')).define],
  doctor: ['check the cluster for problems and suggest fixes', async () => (await import('./commands/doctor.js')).define],
  events: ["show or follow the cluster's event log", async () => (await import('./commands/monitor.js')).defineEvents],
  slowlog: ['show slow commands on all nodes', async () => (await import('./commands/monitor.js')).defineSlowlog],
  clients: ['show the clients connected to each node', async () => (await import('./commands/monitor.js')).defineClients],
  log: ['temporarily change the log level of running nodes', async () => (await import('./commands/debug.js')).defineLog],
  debug: ["profile a node, or trace a client's commands", async () => (await import('./commands/debug.js')).defineDebug],
  'support-bundle': ['collect settings, logs, metrics and events in one file', async () => (await import('./commands/debug.js')).defineSupportBundle],
  get: ["print a key's value", async () => (await import('./commands/keys.js')).defineGet],
  set: ['write a key', async () => (await import('./commands/keys.js')).defineSet],
  del: ['delete keys, or all keys with a prefix', async () => (await import('./commands/keys.js')).defineDel],
  scan: ['list keys in sorted order', async () => (await import('./commands/keys.js')).defineScan],
  watch: ['print key changes as they happen', async () => (await import('./commands/keys.js')).defineWatch],
  explain: ['show where a key is stored and what it contains, or why it is missing', async () => (await import('./commands/explain.js')).define],
  assess: ['check whether the workload of a Redis or Valkey server fits Quorate', async () => (await import('./commands/assess.js')).define],
  import: ['copy keys from Redis or Valkey, an RDB file, or an export', async () => (await import('./commands/migrate.js')).defineImport],
  export: ['export all keys as JSON Lines, or as an RDB file for Redis or Valkey', async () => (await import('./commands/export.js')).defineExport],
  follow: ['keep this cluster in sync as a read-only copy of another cluster', async () => (await import('./commands/migrate.js')).defineFollow],
  promote: ['stop following another cluster and accept writes', async () => (await import('./commands/migrate.js')).definePromote],
  node: ['show, admit, drain and remove nodes', async () => (await import('./commands/node.js')).define],
  shard: ['show, split, merge, move, verify and recover shards', async () => (await import('./commands/shard.js')).define],
  rebalance: ['spread replicas and leaders evenly across the nodes', async () => (await import('./commands/plan.js')).defineRebalance],
  plan: ['show, pause and abort the plans that move replicas', async () => (await import('./commands/plan.js')).definePlan],
  config: ['show and change cluster-wide settings at runtime', async () => (await import('./commands/config.js')).define],
  rules: ['set memory limits, TTLs and eviction by key prefix', async () => (await import('./commands/rules.js')).define],
  place: ['keep a job queue, a key prefix or a database in one shard', async () => (await import('./commands/place.js')).define],
  backup: ['create, list and verify backups in a directory or in S3', async () => (await import('./commands/backup.js')).defineBackup],
  restore: ['restore a backup into a new cluster, or one prefix into a running cluster', async () => (await import('./commands/backup.js')).defineRestore],
  erase: ["erase deleted values from every node's files now", async () => (await import('./commands/erase.js')).define],
  chaos: ['inject faults into a cluster under load and check its guarantees', async () => (await import('./commands/chaos.js')).define],
  upgrade: ['show and raise the cluster version', async () => (await import('./commands/upgrade.js')).define],
  context: ["save a cluster's connection options under a name", async () => (await import('./commands/context.js')).define],
  user: ['manage users, their permissions and their quotas', async () => (await import('./commands/users.js')).defineUser],
  role: ['manage roles, which are named sets of permissions', async () => (await import('./commands/users.js')).defineRole],
  token: ['create and revoke login tokens for programs', async () => (await import('./commands/users.js')).defineToken],
  cert: ['create TLS certificates for a CA, nodes and clients', async () => (await import('./commands/cert.js')).define],
  'recover-meta': ["recover the meta group from a stopped node's replica", async () => (await import('./commands/recover-meta.js')).define],
  completion: ['print a shell completion script', async () => (await import('./commands/completion.js')).define],
};

/** Fully defines the commands named in `words`. The rest get only a name and a summary, for the command list. */
export async function addCommands(
  program: Command,
  words: readonly string[],
  deps: CliDeps,
  setExitCode: (code: number) => void,
): Promise<void> {
  const setup: CommandSetup = {
    deps,
    setExitCode,
    cluster: new ClusterCommands(deps, setExitCode),
    defineAll: (whole) => addCommands(whole, Object.keys(COMMANDS), deps, setExitCode),
  };
  for (const [name, [summary, load]] of Object.entries(COMMANDS)) {
    const command = program.command(name).description(summary);
    if (words.includes(name)) (await load())(command, setup);
  }
  addExamplesToHelp(program);
}
