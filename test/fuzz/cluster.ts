/** The real nodes that are fuzzed, with the recorder in front of their ports. */
import { writeFileSync } from 'node:fs';

import {
  createNodes,
  Sandbox,
  startCluster,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';
import { addUsers, PASSWORD } from './logins.js';
import { Recorder, RECORDER_HOST } from './recorder.js';

const NODES = 3;
const SHARDS = 4;
const PRELOAD = new URL('report-memory.mjs', import.meta.url).href;

export class FuzzedCluster {
  readonly sandbox = new Sandbox();
  readonly recorder = new Recorder();
  nodes: readonly ServerNode[] = [];
  /** A token for the unrestricted user. */
  token = '';

  /** The node that gets the inputs. */
  get target(): ServerNode {
    return this.nodes[0] as ServerNode;
  }

  async start(): Promise<void> {
    const flags = ['--advertise-host', RECORDER_HOST, '--log-sync', 'false'];
    this.nodes = await createNodes(this.sandbox, NODES, flags);
    // With a join token, nodes authenticate each other even on loopback, as they do on a real network.
    const joinToken = (await this.sandbox.run('join-token', '--new-cluster')).out.trim();
    for (const node of this.nodes) {
      node.wrap = ['env', `NODE_OPTIONS=--expose-gc --import=${PRELOAD}`, `QUORATE_JOIN_TOKEN=${joinToken}`];
      for (const name of ['grpc', 'peer', 'resp', 'http'] as const)
        await this.recorder.listen(node.ports[name]);
    }
    await startCluster(this.sandbox, this.nodes, SHARDS);
    await addUsers(this.target.resp);
    writeFileSync(this.sandbox.path('password'), PASSWORD);
    this.token = (await this.command('token', 'create', 'unrestricted', 'fuzz', '--ttl', '720h')).trim();
  }

  /** Runs a `quorate` command through the recorder. */
  async command(...words: string[]): Promise<string> {
    const endpoint = `${RECORDER_HOST}:${this.target.ports.grpc}`;
    const login = ['--user', 'unrestricted', '--password-file', 'password'];
    const { code, out, err } = await this.sandbox.run(...words, ...login, '--endpoint', endpoint);
    if (code !== 0) throw new Error(`quorate ${words.join(' ')} exited with ${code}: ${err}`);
    return out;
  }

  async close(): Promise<void> {
    this.recorder.close();
    await this.sandbox.close();
  }
}
