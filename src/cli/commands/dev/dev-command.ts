/** `quorate dev`: runs a local cluster. */
import { Option, type Command } from 'commander';

import { countBetween } from '../../runtime/arguments.js';
import { withExamples, type CommandSetup } from '../../runtime/command-setup.js';
import { DEV_DATA } from './data-folder.js';
import type { DevListener, DevOptions } from './plan.js';

/** The listener for Redis Cluster's clients has the node's RESP port plus this. */
const MOVED_PORT_OFFSET = 100;
/** `--join` takes 64 addresses. */
const NODES_MAX = 64;

const NOTES = `
Ctrl-C stops all nodes in order; a second Ctrl-C ends them at once.
Exit codes: 0 stopped, 1 failed, 2 usage, 69 port in use, 78 refused directory; or the exit code of a node that
ended while it started.`;

interface Flags {
  readonly nodes?: number;
  readonly shards?: number;
  readonly replicas?: number;
  readonly baseGrpc: number;
  readonly basePeer: number;
  readonly baseResp: number;
  readonly baseMoved?: number;
  readonly baseHttp: number;
  readonly data: string;
  readonly fresh?: boolean;
  readonly processes?: string;
  readonly baseProcess?: number;
  readonly storage: 'disk' | 'memory';
}

export function define(dev: Command, { deps, setExitCode }: CommandSetup): void {
  const port = countBetween(1, 65535);
  withExamples(
    dev,
    'quorate dev --nodes 5  # the data stay in ./data/dev',
    'quorate dev --fresh  # starts with an empty cluster',
    'quorate dev --storage memory  # keeps no data on disk',
    'quorate dev --processes auto  # one server on all cores, behind one address',
  )
    .option(
      '--nodes <COUNT>',
      'number of nodes (default: 3, or 1 with --processes)',
      countBetween(1, NODES_MAX),
    )
    .option(
      '--processes <auto|COUNT>',
      'processes of each node; auto: the nodes share out the cores',
      (text) => (text === 'auto' ? text : String(countBetween(1, NODES_MAX)(text))),
    )
    .option('--shards <COUNT>', 'number of shards to start with (default: 1)', countBetween(1, 4096))
    .option(
      '--replicas <COUNT>',
      'replicas of each shard (default: 3, or the number of nodes if that is lower)',
      countBetween(1, 9),
    )
    .option('--base-grpc <PORT>', 'gRPC port of the first node; the second has the next one', port, 7600)
    .option('--base-peer <PORT>', 'port for links between nodes', port, 7650)
    .option('--base-resp <PORT>', "port for Redis' protocol", port, 7379)
    .option('--base-moved <PORT>', "port for Redis Cluster's clients (default: the RESP port + 100)", port)
    .option('--base-http <PORT>', 'port for the console, the HTTP API and metrics', port, 7700)
    .option(
      '--base-process <PORT>',
      'first of the ports that processes have for themselves (default: the gRPC port + 10000)',
      port,
    )
    .option('--data <DIR>', 'directory of the local cluster', DEV_DATA)
    .option('--fresh', 'delete what is in that directory first')
    .addOption(
      new Option('--storage <WHERE>', 'with memory, only logs are written, and each start is empty')
        .choices(['disk', 'memory'])
        .default('disk'),
    )
    .addHelpText('after', NOTES)
    .action(async (flags: Flags) => {
      const { runLocalCluster } = await import('./local-cluster.js');
      setExitCode(await runLocalCluster(optionsFrom(flags), deps));
    });
}

function optionsFrom(flags: Flags): DevOptions {
  const basePorts: Record<DevListener, number> = {
    grpc: flags.baseGrpc,
    peer: flags.basePeer,
    resp: flags.baseResp,
    moved: flags.baseMoved ?? flags.baseResp + MOVED_PORT_OFFSET,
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
    processes: flags.processes,
    baseProcessPort: flags.baseProcess,
  };
}
