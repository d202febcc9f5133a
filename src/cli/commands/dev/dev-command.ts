/** `quorate dev`: runs a local cluster. */
import { Option, type Command } from 'commander';

import { countBetween } from '../../runtime/arguments.js';
import { withExamples, type CommandSetup } from '../../runtime/command-setup.js';
import { DEV_DATA } from './data-directory.js';
import type { DevListener, DevOptions } from './plan.js';

/** The listener for Redis Cluster clients uses the node's RESP port plus this offset. */
const MOVED_PORT_OFFSET = 100;
/** The same for Sentinel clients. */
const SENTINEL_PORT_OFFSET = 150;
/** `--join` accepts at most 64 addresses. */
const NODES_MAX = 64;

const NOTES = `
Ctrl-C shuts all nodes down gracefully. A second Ctrl-C kills them immediately.
Exit codes: 0 stopped, 1 failed, 2 usage error, 69 port in use, 78 unusable directory. If a node exits during startup,
its exit code is used.`;

interface Flags {
  readonly nodes?: number;
  readonly shards?: number;
  readonly replicas?: number;
  readonly baseGrpc: number;
  readonly basePeer: number;
  readonly baseResp: number;
  readonly baseMoved?: number;
  readonly baseSentinel?: number;
  readonly baseHttp: number;
  readonly data: string;
  readonly fresh?: boolean;
  readonly processes?: string;
  readonly baseProcess?: number;
  readonly storage: 'disk' | 'memory';
  readonly rule?: readonly string[];
  readonly evictionPolicy?: string;
  readonly reads?: string;
}

export function define(dev: Command, { deps, setExitCode }: CommandSetup): void {
  const port = countBetween(1, 65535);
  // In PowerShell, npm 10 loses the `--` of `npm start -- --rule RULE`. It then keeps the flag, and passes on only its values.
  const npmTookRuleFlag = process.env['npm_config_rule'] !== undefined;
  withExamples(
    dev,
    'quorate dev --nodes 5  # data is kept in ./data/dev',
    'quorate dev --fresh  # starts with an empty cluster',
    'quorate dev --storage memory  # keeps no data on disk',
    'quorate dev --rule "rows:*,evict=lfu"  # a cache that evicts only rows when it is full',
    'quorate dev --processes auto  # one server on all cores, behind one address',
  )
    .option(
      '--nodes <COUNT>',
      'number of nodes (default: 3, or 1 with --processes)',
      countBetween(1, NODES_MAX),
    )
    .option(
      '--processes <auto|COUNT>',
      'processes per node; auto divides the CPU cores among the nodes',
      (text) => (text === 'auto' ? text : String(countBetween(1, NODES_MAX)(text))),
    )
    .option('--shards <COUNT>', 'number of shards to start with (default: 1)', countBetween(1, 4096))
    .option(
      '--replicas <COUNT>',
      'replicas per shard (default: 3, or the number of nodes if that is lower)',
      countBetween(1, 9),
    )
    .option(
      '--base-grpc <PORT>',
      'gRPC port of the first node; each additional node uses the next port',
      port,
      7600,
    )
    .option('--base-peer <PORT>', 'first port for connections between nodes', port, 7650)
    .option('--base-resp <PORT>', 'first port for Redis clients', port, 7379)
    .option(
      '--base-moved <PORT>',
      'first port for Redis Cluster clients (default: the RESP port + 100)',
      port,
    )
    .option('--base-sentinel <PORT>', 'first port for Sentinel clients (default: the RESP port + 150)', port)
    .option('--base-http <PORT>', 'first port for the console, the HTTP API and metrics', port, 7700)
    .option(
      '--base-process <PORT>',
      'with --processes: start of the port range for individual processes (default: the gRPC port + 10000)',
      port,
    )
    .option('--data <DIR>', 'data directory for the local cluster', DEV_DATA)
    .option('--fresh', 'delete the existing cluster in that directory first')
    .addOption(
      new Option('--storage <WHERE>', 'with "memory", the cluster keeps nothing on disk and starts empty')
        .choices(['disk', 'memory'])
        .default('disk'),
    )
    .option(
      '--rule <PATTERN,OPTION=VALUE>',
      'a prefix rule that a new cluster starts with, such as "rows:*,evict=lfu"; can be repeated',
      (text, before: readonly string[] = []) => [...before, text],
    )
    .option(
      '--eviction-policy <POLICY>',
      'make a new cluster evict keys of any prefix when memory is full, with a policy such as lfu (recommended) or lru',
    )
    .option('--reads <MODE>', 'how a new cluster confirms linearizable reads: quorum (default) or lease')
    .addHelpText('after', NOTES)
    .allowExcessArguments(npmTookRuleFlag)
    .action(async (flags: Flags) => {
      const { runLocalCluster } = await import('./local-cluster.js');
      const rule = [...(flags.rule ?? []), ...dev.args];
      setExitCode(await runLocalCluster(optionsFrom({ ...flags, rule }), deps));
    });
}

function optionsFrom(flags: Flags): DevOptions {
  const basePorts: Record<DevListener, number> = {
    grpc: flags.baseGrpc,
    peer: flags.basePeer,
    resp: flags.baseResp,
    moved: flags.baseMoved ?? flags.baseResp + MOVED_PORT_OFFSET,
    sentinel: flags.baseSentinel ?? flags.baseResp + SENTINEL_PORT_OFFSET,
    http: flags.baseHttp,
  };
  return {
    asked: {
      ...(flags.nodes === undefined ? {} : { nodes: flags.nodes }),
      ...(flags.shards === undefined ? {} : { shards: flags.shards }),
      ...(flags.replicas === undefined ? {} : { replicas: flags.replicas }),
    },
    basePorts,
    data: flags.data,
    fresh: flags.fresh === true,
    storage: flags.storage,
    declared: { 'eviction.policy': flags.evictionPolicy, reads: flags.reads },
    rules: flags.rule,
    processes: flags.processes,
    baseProcessPort: flags.baseProcess,
  };
}
