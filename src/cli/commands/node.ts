/** `quorate node`: manages a cluster's nodes, from admission to removal. */
import type { Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { usageError } from '../../operations/cluster.js';
import { parseStatus } from '../../operations/node-status.js';
import { describeNodes, describeStatus, wholeStatus } from '../output/cluster-text.js';
import { hosts, idNumber } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT, OTHER_EXITS_HELP } from '../runtime/exit-codes.js';
import { leaveAllExcept, type LeaveAction } from '../runtime/node-selection.js';
import { requestPlan } from '../runtime/plans.js';

const HELP = `
To add a node, start it with --join, and with a join token if it needs one (\`quorate join-token\`).
To take a node out of service, \`drain\` it. That moves its leaders and replicas to other nodes, while it keeps forwarding
requests. \`remove\` drains the node and then removes it from the cluster. A removed node can't rejoin with the same data
directory.`;
const CAN_STOP_EXITS = `Exit codes: 0 every shard keeps its quorum without the node; 1 at least one shard would lose it;
${OTHER_EXITS_HELP}`;

export function define(node: Command, { cluster }: CommandSetup): void {
  node.addHelpText('after', HELP);
  cluster.define(
    node.command('list').description('show all nodes'),
    async (run) => {
      const { nodes, shards } = await run.call('cluster', { forwarded: false });
      run.print({ nodes }, describeNodes(nodes, { shards }));
    },
    { examples: ['quorate node list --endpoint 10.0.0.1:7600,10.0.0.2:7600'], watches: true },
  );
  cluster
    .define(node.command('show').description("show a node's own status and its replicas"), showNode, {
      examples: [
        'quorate node show 3',
        'quorate node show --endpoint 10.0.0.3:7600  # also works before the node has joined a cluster',
      ],
      watches: true,
    })
    .argument('[NODE]', "the node's id (default: the node at the endpoint)", idNumber);
  cluster
    .define(node.command('can-stop').description('check that a node can stop without an outage'), canStop, {
      examples: ['quorate node can-stop 3 && kill -TERM PID'],
      exitHelp: CAN_STOP_EXITS,
    })
    .argument('<NODE>', "the node's id", idNumber);
  const defineAdmission = (name: string, summary: string, action: 'admit' | 'undrain'): Command =>
    cluster
      .define(
        node.command(name).description(summary),
        (run, id: number) => {
          const nothingToMove = `node ${id} can now host replicas`;
          return requestPlan(run, { action, node: id }, { follows: false, nothingToMove });
        },
        { examples: [`quorate node ${name} 4`] },
      )
      .argument('<NODE>', "the node's id", idNumber);
  const empty = (action: LeaveAction, summary: string): Command =>
    cluster
      .define(
        node.command(action).description(summary),
        (run, id: number | undefined, options: LeaveOptions) => leave(run, action, id, options),
        {
          examples: [
            `quorate node ${action} 3 --dry-run`,
            `quorate node ${action} --all-except 10.0.0.1,10.0.0.2,10.0.0.3`,
            `quorate node ${action} 3`,
          ],
          asks: true,
          waits: 'by default',
        },
      )
      .argument('[NODE]', "the node's id", idNumber)
      .option(
        '--all-except <HOST,…>',
        `${action} every node that doesn't advertise one of these hosts`,
        hosts,
      )
      .option('--dry-run', 'only show what would be moved');
  defineAdmission(
    'add',
    'admit a node that is waiting to join, if the `admission` setting is manual',
    'admit',
  );
  empty('drain', 'move leaders and replicas off a node').option(
    '--undrain',
    'with --all-except, also undrain the nodes on the listed hosts',
  );
  defineAdmission('undrain', 'put a drained node back into service', 'undrain');
  empty('remove', 'drain a node and permanently remove it from the cluster');
}

interface LeaveOptions {
  readonly allExcept?: readonly string[];
  readonly undrain?: boolean;
  readonly dryRun?: boolean;
}

function leave(
  run: CommandRun,
  action: LeaveAction,
  node: number | undefined,
  { allExcept, undrain = false, dryRun = false }: LeaveOptions,
): Promise<number | void> {
  if (allExcept === undefined) {
    if (node === undefined)
      throw usageError(
        "specify a node's id, or --all-except",
        `run \`quorate node ${action} --help\` for usage`,
      );
    if (undrain) throw usageError('--undrain requires --all-except');
    return requestPlan(run, { action, node }, { follows: true, dryRun });
  }
  if (node !== undefined) throw usageError("specify either a node's id or --all-except, not both");
  if (run.options.wait === false)
    throw usageError("--all-except always waits, so it can't be used with --no-wait");
  return leaveAllExcept(run, { action, hosts: allExcept, undrains: undrain, dryRun });
}

async function canStop(run: CommandRun, node: number): Promise<number> {
  const reply = await run.call('canStop', { node });
  const { reasons, waitingFor } = reply;
  const awaited = `${waitingFor.length === 1 ? 'node' : 'nodes'} ${waitingFor.join(', ')}`;
  run.print(reply, [
    reply.canStop
      ? `node ${node} can stop: every shard keeps its quorum`
      : `node ${node} can't stop without an outage`,
    ...reasons.map((reason) => `! ${reason}`),
    ...(waitingFor.length === 0 ? [] : [`next: wait for ${awaited} to be up and ready`]),
  ]);
  return reply.canStop ? EXIT.done : EXIT.failed;
}

/** Finds the node without querying the coordinator, so that this also works when there is no coordinator. */
async function showNode(run: CommandRun, id: number | undefined): Promise<void> {
  let status = await run.call('status', {});
  if (id !== undefined && id !== status.nodeId) {
    const nodes = (parseStatus(status)['nodes'] ?? []) as { id: number; grpc: string }[];
    const node = nodes.find((other) => other.id === id);
    if (node === undefined) {
      const known = nodes.map((other) => other.id).join(', ') || 'none';
      throw new QuorateError('INVALID_ARGUMENT', `there is no node ${id}; known nodes: ${known}`);
    }
    status = await run.statusOfNode(id, node.grpc);
  }
  run.print(wholeStatus(status), describeStatus(status));
}
