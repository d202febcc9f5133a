/**
 * A server process of a chaos run: the program as it ships, with a disk and a clock that can be hurt
 * (docs/decisions/0020-hurting-a-shipped-server.md). Its place in the run stays the same; its id changes when it has to
 * begin anew with an empty directory.
 */
import { rmSync } from 'node:fs';

import { ServerNode, type Ports, type Sandbox } from '../processes/process-cluster.js';
import { tellAilments, WELL, type Ailments } from './ailments.js';
import { callerAddress, PROXY_HOST } from './links.js';

export interface ChaosNodeOptions {
  readonly sandbox: Sandbox;
  readonly place: number;
  readonly ports: Ports;
  readonly join: readonly Ports[];
  /** The bundled module that is loaded before the program. */
  readonly preload: string;
  /** The build that it runs. */
  readonly program: string;
  /** Flags besides those that every node has. */
  readonly settings: readonly string[];
  /** Its data directory, by name: another node may still run at its place. */
  readonly folder: string;
}

export class ChaosNode extends ServerNode {
  private readonly preload: string;

  constructor({ sandbox, place, ports, join, preload, program, settings, folder }: ChaosNodeOptions) {
    super(sandbox, place, ports, join, ['--advertise-host', PROXY_HOST, ...settings], folder);
    this.program = program;
    this.preload = preload;
    this.ail({});
  }

  /** What is wrong with it from now on; nothing else is. */
  ail(ailments: Partial<Ailments>): void {
    tellAilments(this.folder, { ...WELL, ...ailments });
  }

  override start(): void {
    const variables = [
      `NODE_OPTIONS=--import=file://${this.preload}`,
      `CHAOS_DATA=${this.folder}`,
      `CHAOS_ADDRESS=${callerAddress(this.number)}`,
    ];
    super.start(['env', ...variables]);
  }

  /** The exit code of a process that ended; null while it runs, and of one that was killed. */
  get exitCode(): number | null {
    return this.running?.process.exitCode ?? null;
  }

  /** How it ended, in a word. */
  get end(): string {
    return String(this.running?.process.signalCode ?? this.exitCode);
  }

  /** By an assertion of LevelDB, say. */
  get hasAborted(): boolean {
    return this.running?.process.signalCode === 'SIGABRT';
  }

  wipe(): void {
    rmSync(this.folder, { recursive: true, force: true });
  }
}
