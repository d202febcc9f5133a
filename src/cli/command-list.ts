/**
 * The commands by name: what each is for, and the module that defines it (runtime/command-setup.ts). A module
 * is loaded when its command is named: to load them all takes longer than to print help.
 */
import type { Command } from 'commander';

import type { DataJobs } from '../api/index.js';
import type { FactSources } from '../operations/findings/facts.js';
import type { Finding } from '../operations/findings/finding.js';
import type { DataJobsDeps } from './jobs/data-jobs.js';
import type { CliDeps } from './runtime/cli-deps.js';
import { ClusterCommands } from './runtime/cluster-commands.js';
import type { CommandModule, CommandSetup } from './runtime/command-setup.js';
import { addExamplesToHelp } from './runtime/examples.js';

type Row = readonly [summary: string, load: () => Promise<CommandModule>];

// prettier-ignore
export const COMMANDS: Readonly<Record<string, Row>> = {
  dev: ['run a local cluster: every node a child process, data kept between starts', () => import('./commands/dev/dev-command.js')],
  server: ['run a node', () => import('./commands/server.js')],
  init: ['found a cluster of the nodes that wait for one', () => import('./commands/cluster/init.js')],
  'join-token': ['make a token with which servers may join the cluster', () => import('./commands/node/join-token.js')],
  status: ['show the whole cluster, and what is wrong with it', () => import('./commands/cluster/status.js')],
  top: ['watch rates, latencies, leaders, lag and moves, or hot and big keys', () => import('./commands/top/top-command.js')],
  doctor: ['look for problems everywhere, and say how to fix them', () => import('./commands/doctor/doctor-command.js')],
  events: ['show what happened to the cluster, or follow it', () => import('./commands/monitor/events.js')],
  slowlog: ['show the slow commands of all nodes', () => import('./commands/monitor/slowlog.js')],
  clients: ['show the clients of all nodes', () => import('./commands/monitor/clients.js')],
  log: ['change what running nodes log, for some time', () => import('./commands/debug/log-command.js')],
  debug: ["profile a node, or trace a client's commands", () => import('./commands/debug/debug-command.js')],
  'support-bundle': ['collect settings, logs, metrics and events in one file', () => import('./commands/debug/support-bundle.js')],
  get: ['print the value of a key', () => import('./commands/keys/get.js')],
  set: ['write a key', () => import('./commands/keys/set.js')],
  del: ['delete keys, or all keys with a prefix', () => import('./commands/keys/del.js')],
  scan: ['list keys, in their order', () => import('./commands/keys/scan.js')],
  watch: ['print changes of keys as they happen', () => import('./commands/keys/watch.js')],
  explain: ['show where a key lives and what it holds, or why it is gone', () => import('./commands/keys/explain.js')],
  import: ['copy keys from Redis or Valkey, an RDB file, or an export', () => import('./commands/migrate/import-command.js')],
  export: ['write all keys as lines of JSON', () => import('./commands/migrate/export-command.js')],
  follow: ['keep this cluster a read-only copy of another one', () => import('./commands/migrate/follow-command.js')],
  promote: ['end the following, and let clients write', () => import('./commands/migrate/promote-command.js')],
  node: ['show, admit, drain and remove nodes', () => import('./commands/node/node-command.js')],
  shard: ['show, move, verify and recover single shards', () => import('./commands/shard/shard-command.js')],
  rebalance: ['even out replicas and leaders over the nodes', () => import('./commands/cluster/rebalance.js')],
  plan: ['show, pause and abort plans, which move replicas', () => import('./commands/cluster/plan.js')],
  config: ['show and change settings of the whole cluster while it runs', () => import('./commands/config/config-command.js')],
  rules: ['limit memory, time to live and eviction by key prefix', () => import('./commands/config/rules-command.js')],
  backup: ['create, list and verify backups, in a folder or in S3', () => import('./commands/backup/backup-command.js')],
  restore: ['write a backup into a new cluster, or one prefix into a running one', () => import('./commands/backup/restore-command.js')],
  chaos: ['damage a cluster under load, and check that it keeps its promises', () => import('./commands/cluster/chaos.js')],
  upgrade: ['show and raise the cluster version', () => import('./commands/upgrade/upgrade-command.js')],
  context: ['name clusters, so that commands need no addresses', () => import('./commands/context.js')],
  user: ['add, change and remove users, with their rights and quotas', () => import('./commands/security/user.js')],
  role: ['name sets of rights', () => import('./commands/security/role.js')],
  token: ['make and revoke tokens, by which programs log in', () => import('./commands/security/token.js')],
  cert: ['make certificates for TLS: a CA, nodes and clients', () => import('./commands/security/cert.js')],
  'recover-meta': ['recover the meta group from the copy of one stopped node', () => import('./commands/cluster/recover-meta.js')],
  completion: ['print a script that lets a shell complete commands and options', () => import('./commands/completion/completion-command.js')],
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
    if (words.includes(name)) (await load()).define(command, setup);
  }
  addExamplesToHelp(program);
}

/** The findings of `quorate doctor` without a command line, for a node's HTTP API. Their code is loaded at the first call. */
export async function examineCluster(sources: FactSources): Promise<Finding[]> {
  const [{ collectFactsFrom }, { diagnose }] = await Promise.all([
    import('../operations/findings/facts.js'),
    import('./commands/doctor/doctor-command.js'),
  ]);
  return diagnose(await collectFactsFrom(sources));
}

/** The commands that move data, without a command line, for a node's HTTP API. */
export async function loadDataJobs(deps: DataJobsDeps): Promise<DataJobs> {
  return (await import('./jobs/data-jobs.js')).createDataJobs(deps);
}
