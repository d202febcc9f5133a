/**
 * A simulated cluster, and an operator who runs `quorate doctor` and its suggested commands verbatim. This uses the
 * real CLI, with only its network and clock simulated.
 */
import { authorizationOf } from '../../../src/adapters/grpc/channels.js';
import type { Finding, FindingKind } from '../../../src/operations/findings/finding.js';
import type { CliDeps } from '../../../src/cli/index.js';
import type { NodeStatus } from '../../../src/cluster/membership/node-status.js';
import type { ControlClient, ControlMethod } from '../../../src/foundation/ports/index.js';
import type { NodeSettings } from '../../../src/foundation/settings/index.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';
import { PlainWorld } from './plain-world.js';
import type { Machine } from '../world/cluster.js';
import { WORLD } from '../world/loop.js';
import { pageOf } from '../world/metrics-page.js';

const COMMAND_MS_MAX = 200_000;
const NOTICED_MS_MAX = 120_000;
const CHECK_INTERVAL_MS = 1_000;
const REST_MS = 5_000;

export class DoctorWorld extends PlainWorld {
  /** Addresses that can't be reached from the administrator's machine. */
  readonly hidden = new Set<string>();
  /** Other addresses at which that machine reaches a node, as with a forwarded port. */
  readonly forwardedAddresses = new Map<string, string>();
  /** Findings that are expected in every simulated cluster, because it has neither users nor TLS. */
  readonly accepted = new Set<FindingKind>(['no_users', 'tls_off']);
  /** Implements the changes that `quorate recover-meta` makes to a data directory. */
  recoverMeta: CliDeps['recoverMeta'] = () => Promise.reject(new Error('no test of this asks for it'));
  /** Overrides for the CLI's dependencies. */
  deps: Partial<CliDeps> = {};
  tty: Partial<CliDeps['tty']> = {};
  /** Called before each control call that the CLI makes. It may throw. */
  beforeCall: (method: ControlMethod, address: string, request: object) => void = () => undefined;
  /** How many results the CLI is waiting for, and how many have arrived. */
  private waiting = 0;
  private arrived = 0;
  private readonly outside = this.network.control(this.loop.owner()).client;

  /** A new cluster with balanced leaders and no findings. */
  static async settled(
    shards: number,
    seed: number,
    options: ConstructorParameters<typeof PlainWorld>[2] = {},
  ): Promise<DoctorWorld> {
    const world = new DoctorWorld(shards, seed, options);
    // A removed node exits. Its machine returns as a new node with an empty disk.
    world.cluster.wasRemoved = () => true;
    world.run(REST_MS);
    await world.untilGone();
    return world;
  }

  /** The machines of a three-node cluster, which most tests use. */
  get three(): readonly [Machine, Machine, Machine] {
    return this.cluster.machines as unknown as [Machine, Machine, Machine];
  }

  /** Restarts the node with these setting changes. */
  restart(machine: Machine, changes: Partial<NodeSettings> = {}): void {
    this.cluster.crash(machine, 'kill');
    Object.assign(machine.settings, changes);
    this.cluster.start(machine);
    this.until('ready again', 30_000, () => readinessOf(this.cluster.status(machine)));
  }

  /** Runs a command line. Simulated time passes only while the command waits for a response or sleeps. */
  async type(command: string): Promise<RanCommand> {
    const [, ...words] = command.split(' ').map((word) => word.replace(/^'(.*)'$/, '$1'));
    const endMs = this.loop.now() + COMMAND_MS_MAX;
    const tty = { monoMs: () => this.loop.now(), sleep: (ms: number) => this.sleep(ms), ...this.tty };
    this.outside.authorization = '';
    const useLogin: CliDeps['useLogin'] = (login) => {
      this.outside.authorization = authorizationOf(login);
      return Promise.resolve();
    };
    const ran = runCommand(words, this.control, tty, {
      useLogin,
      recoverMeta: this.recoverMeta,
      ...this.deps,
    });
    let isOver = false;
    const end = (): boolean => (isOver = true);
    void ran.then(end, end);
    while (!isOver) {
      const { arrived } = this;
      while (this.waiting > 0 && this.arrived === arrived)
        if (!this.loop.step(endMs)) throw new Error(`${command}: not over within ${COMMAND_MS_MAX} ms`);
      await new Promise((resolve) => void setImmediate(resolve));
    }
    return ran;
  }

  /** Runs `quorate WORDS` against the running nodes. */
  quorate(words: string): Promise<RanCommand> {
    const up = this.cluster.machines.filter(({ life }) => life !== null).map(({ settings }) => settings.grpc);
    return this.type(`quorate ${words} --endpoint ${up.join(',')}`);
  }

  /** Runs a command that must succeed, and returns its JSON output. */
  async json<T = Record<string, unknown>>(words: string): Promise<T> {
    const { code, out, err } = await this.quorate(`${words} --json`);
    if (code !== 0) throw new Error(`${words} ended with ${code}: ${out}${err}`);
    return JSON.parse(out) as T;
  }

  /** Runs `quorate doctor` against the running nodes. Returns null if none responds yet. */
  async examine(): Promise<readonly Finding[] | null> {
    const up = this.cluster.machines.filter(({ life }) => life !== null).map(({ settings }) => settings.grpc);
    const { out } = await this.type(`quorate doctor --json --endpoint ${up.join(',')}`);
    const { findings } = JSON.parse(out) as { findings?: Finding[] };
    return findings?.filter(({ kind }) => !this.accepted.has(kind)) ?? null;
  }

  /** Returns all commands that the doctor currently suggests. */
  async commands(): Promise<string> {
    return ((await this.examine()) ?? []).flatMap(({ commands }) => commands).join('\n');
  }

  /** Polls until this finding appears. */
  async find(kind: FindingKind, everyMs = CHECK_INTERVAL_MS): Promise<Finding> {
    return this.askUntil(kind, everyMs, (findings) => findings.find((finding) => finding.kind === kind));
  }

  /** Polls until these findings are gone or, if none are given, until there are no findings. */
  async untilGone(...kinds: readonly FindingKind[]): Promise<void> {
    const isGone = (findings: readonly Finding[]): true | undefined =>
      findings.every(({ kind }) => kinds.length > 0 && !kinds.includes(kind)) ? true : undefined;
    await this.askUntil(`gone: ${kinds.join()}`, CHECK_INTERVAL_MS, isGone);
  }

  /** Runs a finding's commands verbatim. */
  async follow({ commands }: Pick<Finding, 'commands'>): Promise<void> {
    if (commands.length === 0) throw new Error('there is nothing to type');
    for (const command of commands) {
      const { code, err } = await this.type(`${command} --yes`);
      if (code !== 0) throw new Error(`${command} ended with ${code}: ${err}`);
    }
  }

  /** Runs the commands that a finding's text leaves to the operator's judgment. */
  followChoice({ next }: Finding): Promise<void> {
    return this.follow({ commands: next.match(/(?<=`)quorate [^`]+(?=`)/g) ?? [] });
  }

  private async askUntil<T>(
    what: string,
    everyMs: number,
    pick: (findings: readonly Finding[]) => T | undefined,
  ): Promise<T> {
    const endMs = this.loop.now() + NOTICED_MS_MAX;
    for (;;) {
      const findings = await this.examine();
      const picked = findings === null ? undefined : pick(findings);
      if (picked !== undefined) return picked;
      if (this.loop.now() > endMs) throw new Error(`${what}: ${JSON.stringify(findings, null, 2)}`);
      this.run(everyMs);
    }
  }

  private readonly control: ControlClient = {
    call: (address, method, request, deadlineMs, done) => {
      this.beforeCall(method, address, request);
      const finish = this.wait();
      if (this.hidden.has(address)) {
        this.loop.schedule(WORLD, 1, () =>
          finish(() => done({ code: 'UNAVAILABLE', message: 'no route' }, null)),
        );
        return;
      }
      const target = this.forwardedAddresses.get(address) ?? address;
      this.outside.call(target, method, request, deadlineMs, (...reply) => finish(() => done(...reply)));
    },
  };

  private sleep(ms: number): Promise<void> {
    const finish = this.wait();
    return new Promise((resolve) => void this.loop.schedule(WORLD, ms, () => finish(resolve)));
  }

  private wait(): (then: () => void) => void {
    this.waiting++;
    return (then) => {
      this.waiting--;
      this.arrived++;
      then();
    };
  }

  /** Returns the `/metrics` page of the node with this address. */
  pageAt(address: string): string | null {
    const machine = this.cluster.machines.find(
      ({ life, settings }) => life !== null && settings.http === address,
    );
    return machine?.life ? pageOf(machine.life.metrics) : null;
  }
}

function readinessOf(status: NodeStatus | null): string | null {
  return status?.ready === true ? null : (status?.missing.join() ?? 'it is down');
}
