/** A world whose machines are lost for good, and what is done by hand then: questions to who is left, and `quorate recover-meta`. */
import { crc32 } from '../../../src/adapters/disk/crc32.js';
import { MetricsRegistry, Prng } from '../../../src/base/index.js';
import { recoverMeta, type MetaRecovery } from '../../../src/node/index.js';
import type { ShardInfo } from '../../../src/ports/index.js';
import { openLogStore } from '../../../src/storage/index.js';
import { MovingWorld } from './moving-world.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { NodeTimers, plainCompressor, SeededEntropy } from '../world/ports.js';

export class LosingWorld extends MovingWorld {
  shard(group: number): ShardInfo {
    const shard = this.look()?.shards.find(({ id }) => id === group);
    if (shard === undefined) throw new Error(`nobody tells of shard ${group}`);
    return shard;
  }

  machineOf(node: number): Machine {
    const machine = this.cluster.ofNode(node);
    if (machine === null) throw new Error(`no node ${node}`);
    return machine;
  }

  /** The answers at the first machine that is up, as text. */
  ask(...commands: string[][]): string[] {
    const machine = this.cluster.machines.find(({ life }) => life !== null) as Machine;
    const replies = new RespReplies();
    const answers: string[] = [];
    const address = machine.settings.resp[0]?.address ?? '';
    const stream = this.network.connectStream(this.loop.owner(), address, {
      onData: (bytes) => void answers.push(...replies.push(bytes).map((reply) => JSON.stringify(reply))),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    for (const command of commands) stream.write(encodeRequest(command));
    this.until('answered', 10_000, () => (answers.length === commands.length ? null : 'no answer'));
    return answers;
  }
}

/** What `quorate recover-meta` does to the files of a machine that is down. */
export function recoverMetaOf(world: LosingWorld, machine: Machine, isDry = false): MetaRecovery | string {
  const owner = world.loop.owner();
  let outcome: MetaRecovery | string = 'no answer';
  const ports = {
    clock: machine.clock,
    timers: new NodeTimers(world.loop, owner, machine.clock, 'recovery'),
    logger: machine.log.logger(),
    metrics: new MetricsRegistry(),
    openStore: machine.disk.openStore(owner),
    files: machine.disk.files(owner),
    crc32,
    entropy: new SeededEntropy(new Prng(machine.nodeId)),
    compressor: plainCompressor,
    authenticator: null,
    controlClient: world.network.control(owner).client,
  };
  recoverMeta(ports, machine.settings.data, isDry, (error, recovery) => {
    outcome = recovery ?? error?.message ?? '';
  });
  world.run(8_000);
  world.loop.kill(owner);
  return outcome;
}

/** As if its disk had lost writes of one group: found out at the next start. */
export function makeSuspect(world: LosingWorld, machine: Machine, group: number): void {
  world.cluster.crash(machine, 'power');
  const owner = world.loop.owner();
  const ports = {
    clock: machine.clock,
    timers: new NodeTimers(world.loop, owner, machine.clock, 'damage'),
    logger: machine.log.logger(),
    metrics: new MetricsRegistry(),
    openStore: machine.disk.openStore(owner),
    files: machine.disk.files(owner),
    crc32,
  };
  const folder = machine.settings.data;
  let isDone = false;
  openLogStore({ ...ports, folder, storePath: `${folder}/log`, sync: true }, (_, store) => {
    store?.saveSuspect(group, 'a test says so');
    store?.flush(() => store.close(() => (isDone = true)));
  });
  world.until('damaged', 5_000, () => (isDone ? null : 'not written'));
  world.loop.kill(owner);
}
