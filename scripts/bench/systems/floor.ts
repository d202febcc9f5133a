/** Starts the floor, which is three floor-node.mjs processes. Clients connect to the first process. */
import path from 'node:path';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import type { BenchContext } from '../bench-context.js';
import { until, type Child } from '../processes/children.js';
import { isListening } from './listening.js';
import type { RunningRespServer } from './single-process.js';

const NODES = 3;
const START_MS_MAX = 60_000;

export async function startFloor(
  { root, children }: Pick<BenchContext, 'root' | 'children'>,
  directory: string,
): Promise<RunningRespServer> {
  const ports = await freePorts(2 * NODES);
  const program = path.join(root, 'scripts', 'bench', 'systems', 'floor-node.mjs');
  const nodes: Child[] = [];
  for (let i = 0; i < NODES; i++) {
    const port = ports[i] as number;
    const peerPorts = ports.slice(NODES, NODES + i + 1).reverse();
    const args = [path.join(directory, `journal-${i}`), port, ...peerPorts].map(String);
    const logFile = path.join(directory, `floor-${i}.log`);
    nodes.push(children.start(`floor ${i}`, [process.execPath, program, ...args], logFile, directory));
    await until(() => isListening(port), 'the floor is listening', START_MS_MAX);
  }
  return {
    port: ports[0] as number,
    pids: nodes.map((node) => node.pid),
    stop: async () => {
      await Promise.all(nodes.map((node) => node.stop()));
    },
  };
}
