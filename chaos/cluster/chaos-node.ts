/**
 * A server process in a chaos run: the released program, with fault injection for its disk and clock
 * (docs/internals/testing.md#how-faults-are-injected). The harness identifies a node by its position (`place`), counting from 1.
 * The position is fixed, but the node's id changes if it has to start over with an empty directory.
 */
import { randomBytes } from 'node:crypto';
import { rmSync, writeFileSync } from 'node:fs';

import { ServerNode, type Ports, type Sandbox } from '../processes/process-cluster.js';
import { writeNodeFaults, NO_FAULTS, type NodeFaults } from './node-faults.js';
import { callerAddress, PROXY_HOST } from './links.js';
import type { ClusterAccess } from './access.js';

export interface ChaosNodeOptions {
  readonly sandbox: Sandbox;
  readonly place: number;
  readonly ports: Ports;
  readonly join: readonly Ports[];
  /** The bundled module that is loaded before the program. */
  readonly preload: string;
  /** The build that the node runs. */
  readonly program: string;
  /** Flags in addition to the common ones. */
  readonly settings: readonly string[];
  readonly access: Pick<ClusterAccess, 'encryptsDisks'>;
  /**
   * The name of the node's data directory. It isn't derived from the position, because the node that this one replaces
   * may still be running.
   */
  readonly directory: string;
}

export function keyFileOf(dataDirectory: string): string {
  return `${dataDirectory}.keys`;
}

export class ChaosNode extends ServerNode {
  private readonly preload: string;
  /** Newest first, or null without encryption. */
  private readonly masterKeys: string[] | null;
  private starts = 0;

  constructor({
    sandbox,
    place,
    ports,
    join,
    preload,
    program,
    settings,
    access,
    directory,
  }: ChaosNodeOptions) {
    super(sandbox, place, ports, join, ['--advertise-host', PROXY_HOST, ...settings], directory);
    this.program = program;
    this.preload = preload;
    this.masterKeys = access.encryptsDisks ? [] : null;
    this.setFaults({});
  }

  /** Redis clients connect directly, including those that discover the nodes. */
  protected override listenerAt(address: string): string {
    return `${address},advertise=${address}`;
  }

  /** Replaces the node's disk and clock faults. */
  setFaults(faults: Partial<NodeFaults>): void {
    writeNodeFaults(this.directory, { ...NO_FAULTS, ...faults });
  }

  override start(): void {
    const variables = [
      `NODE_OPTIONS=--import=file://${this.preload}`,
      `CHAOS_DATA=${this.directory}`,
      `CHAOS_ADDRESS=${callerAddress(this.number)}`,
    ];
    // Every other start has a new master key. Nodes at even positions begin without encryption.
    if ((this.starts++ + this.number) % 2 === 1) this.masterKeys?.unshift(randomBytes(32).toString('hex'));
    if (this.masterKeys?.length) {
      writeFileSync(keyFileOf(this.directory), this.masterKeys.join('\n'));
      variables.push(`QUORATE_ENCRYPTION_KEY_FILE=${keyFileOf(this.directory)}`);
    }
    super.start(['env', ...variables]);
  }

  /** The process's exit code. Null if it is still running or was killed. */
  get exitCode(): number | null {
    return this.running?.process.exitCode ?? null;
  }

  /** A short description of how the process exited. */
  get end(): string {
    return String(this.running?.process.signalCode ?? this.exitCode);
  }

  /** Whether the process aborted, for example on a LevelDB assertion. */
  get hasAborted(): boolean {
    return this.running?.process.signalCode === 'SIGABRT';
  }

  wipe(): void {
    rmSync(this.directory, { recursive: true, force: true });
  }
}
