/**
 * The commands by name: what each is for, and the module that defines it (runtime/command-setup.ts). A module
 * is loaded when its command is named: to load them all takes longer than to print help.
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
  dev: ['run a local cluster: every node a child process, data kept between starts', async () => (await import('./commands/dev/dev-command.js')).define],
  server: ['run a node', async () => (await import('./commands/server.js')).define],
  init: ['found a cluster of the nodes that wait for one', async () => (await import('./commands/init.js')).define],
  'join-token': ['make a token with which servers may join the cluster', async () => (await import('./commands/join-token.js')).define],
  status: ['show the whole cluster, and what is wrong with it', async () => (await import('./commands/status.js')).define],
  top: ['watch rates, latencies, leaders, lag and moves, or hot and big keys', async () => (await import('./commands/top.js')).define],
  doctor: ['look for problems everywhere, and say how to fix them', async () => (await import('./commands/doctor.js')).define],
  events: ['show what happened to the cluster, or follow it', async () => (await import('./commands/monitor.js')).defineEvents],
  slowlog: ['show the slow commands of all nodes', async () => (await import('./commands/monitor.js')).defineSlowlog],
  clients: ['show the clients of all nodes', async () => (await import('./commands/monitor.js')).defineClients],
  log: ['change what running nodes log, for some time', async () => (await import('./commands/debug.js')).defineLog],
  debug: ["profile a node, or trace a client's commands", async () => (await import('./commands/debug.js')).defineDebug],
  'support-bundle': ['collect settings, logs, metrics and events in one file', async () => (await import('./commands/debug.js')).defineSupportBundle],
  get: ['print the value of a key', async () => (await import('./commands/keys.js')).defineGet],
  set: ['write a key', async () => (await import('./commands/keys.js')).defineSet],
  del: ['delete keys, or all keys with a prefix', async () => (await import('./commands/keys.js')).defineDel],
  scan: ['list keys, in their order', async () => (await import('./commands/keys.js')).defineScan],
  watch: ['print changes of keys as they happen', async () => (await import('./commands/keys.js')).defineWatch],
  explain: ['show where a key lives and what it holds, or why it is gone', async () => (await import('./commands/explain.js')).define],
  import: ['copy keys from Redis or Valkey, an RDB file, or an export', async () => (await import('./commands/migrate.js')).defineImport],
  export: ['write all keys as lines of JSON', async () => (await import('./commands/migrate.js')).defineExport],
  follow: ['keep this cluster a read-only copy of another one', async () => (await import('./commands/migrate.js')).defineFollow],
  promote: ['end the following, and let clients write', async () => (await import('./commands/migrate.js')).definePromote],
  node: ['show, admit, drain and remove nodes', async () => (await import('./commands/node.js')).define],
  shard: ['show, split, merge, move, verify and recover shards', async () => (await import('./commands/shard.js')).define],
  rebalance: ['even out replicas and leaders over the nodes', async () => (await import('./commands/plan.js')).defineRebalance],
  plan: ['show, pause and abort plans, which move replicas', async () => (await import('./commands/plan.js')).definePlan],
  config: ['show and change settings of the whole cluster while it runs', async () => (await import('./commands/config.js')).define],
  rules: ['limit memory, time to live and eviction by key prefix', async () => (await import('./commands/rules.js')).define],
  place: ['keep a job queue, a key prefix or a database in one shard', async () => (await import('./commands/place.js')).define],
  backup: ['create, list and verify backups, in a folder or in S3', async () => (await import('./commands/backup.js')).defineBackup],
  restore: ['write a backup into a new cluster, or one prefix into a running one', async () => (await import('./commands/backup.js')).defineRestore],
  chaos: ['damage a cluster under load, and check that it keeps its promises', async () => (await import('./commands/chaos.js')).define],
  upgrade: ['show and raise the cluster version', async () => (await import('./commands/upgrade.js')).define],
  context: ['name clusters, so that commands need no addresses', async () => (await import('./commands/context.js')).define],
  user: ['add, change and remove users, with their rights and quotas', async () => (await import('./commands/users.js')).defineUser],
  role: ['name sets of rights', async () => (await import('./commands/users.js')).defineRole],
  token: ['make and revoke tokens, by which programs log in', async () => (await import('./commands/users.js')).defineToken],
  cert: ['make certificates for TLS: a CA, nodes and clients', async () => (await import('./commands/cert.js')).define],
  'recover-meta': ['recover the meta group from the copy of one stopped node', async () => (await import('./commands/recover-meta.js')).define],
  completion: ['print a script that lets a shell complete commands and options', async () => (await import('./commands/completion.js')).define],
};

/** Defines those that `words` name. Of the others only name and summary are added, for the list of commands. */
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
