/**
 * Pure functions that derive each process's settings for a server with `--processes`
 * (docs/design/cluster.md#processes).
 */
import { LABELS_MAX, MACHINE_LABEL } from '../base/index.js';
import { joinAddress, splitAddress } from './addresses.js';
import { AVAILABLE_BYTES_FOR_SCRIPTS } from './memory.js';
import type { NodeSettings } from './schema.js';

/** Each process has a block of this many ports: gRPC, peer, HTTP, and then its RESP listeners. */
export const PORTS_PER_PROCESS = 10;
const FIRST_RESP_OFFSET = 3;
/** The first block starts this far above the gRPC port, unless `processPorts` is set. */
export const PROCESS_PORTS_OFFSET = 10_000;

/** The most processes that `auto` starts. Each one costs memory and connections, even if it leads no shard. */
const AUTO_PROCESSES_MAX = 16;

export interface Machine {
  readonly id: string;
  /** The configured number of processes. They share `memory.max`. */
  readonly count: number;
  /** The numbers of the running processes, starting at 1. Processes above `count` are leaving the cluster. */
  readonly numbers: readonly number[];
}

/** Resolves `auto` to one process per available core, as far as the memory allows. */
export function processCount({ processes }: NodeSettings, cores: number, memoryBytes: number): number {
  if (processes !== 'auto') return processes;
  const count = Math.min(cores, memoryBytes / AVAILABLE_BYTES_FOR_SCRIPTS, AUTO_PROCESSES_MAX);
  return Math.max(1, Math.floor(count));
}

/** A process's own directory within the data directory. */
export function processDirectory(data: string, number: number): string {
  return number === 1 ? data : `${data}/processes/${number}`;
}

/** `server` has the whole server's settings, with `memory.max` resolved to a number. */
export function settingsOfProcess(server: NodeSettings, machine: Machine, number: number): NodeSettings {
  const { memory, audit, advertiseHost } = server;
  const own = (address: string, offset: number, of = number): string =>
    joinAddress(splitAddress(address).host, firstPortOf(server, of) + offset);
  const advertised =
    advertiseHost === '' ? server.grpc : joinAddress(advertiseHost.replace(/^\[|\]$/g, ''), 0);
  const siblings = machine.numbers
    .filter((other) => other !== number)
    .map((other) => own(advertised, 0, other));
  return {
    ...server,
    processes: machine.count,
    data: processDirectory(server.data, number),
    grpc: own(server.grpc, 0),
    peer: number === 1 ? server.peer : own(server.peer, 1),
    http: own(server.http, 2),
    resp: server.resp.map((listener, i) => ({
      ...listener,
      address: own(listener.address, FIRST_RESP_OFFSET + i),
      advertise: listener.advertise === '' ? '' : own(listener.advertise, FIRST_RESP_OFFSET + i),
    })),
    join: [...siblings, ...server.join],
    // Only the first process creates the cluster. It waits for its siblings, and includes them.
    single: server.single && number === 1,
    label: [...server.label, `${MACHINE_LABEL}${machine.id}`],
    memory: { ...memory, max: memory.max === 'auto' ? 'auto' : Math.floor(memory.max / machine.count) },
    audit: { ...audit, directory: audit.directory === '' ? '' : processDirectory(audit.directory, number) },
  };
}

/**
 * The client addresses in these settings, with HTTP first. A server's settings give the addresses that all its
 * processes share, and a process's settings give its own addresses.
 */
export function clientAddresses({ http, grpc, resp }: NodeSettings): string[] {
  return [http, grpc, ...resp.map(({ address }) => address)];
}

/** Checks that the server's settings allow processes 1 to `highest`. Returns one line for each problem. */
export function checkProcesses(server: NodeSettings, highest: number): string[] {
  const problems: string[] = [];
  const [first, last] = [firstPortOf(server, 1), firstPortOf(server, highest + 1) - 1];
  const ports = [server.peer, ...clientAddresses(server)].map((address) => splitAddress(address).port);
  if (ports.includes(0))
    problems.push('processes: an address has port 0, but multiple processes need fixed ports');
  else if (last > 65_535 || ports.some((port) => first <= port && port <= last)) {
    problems.push(
      `processPorts: ${highest} processes need exclusive use of ports ${first} to ${last}; choose another range with --process-ports FIRST`,
    );
  }
  const respMax = PORTS_PER_PROCESS - FIRST_RESP_OFFSET;
  if (server.resp.length > respMax)
    problems.push(`resp: with multiple processes, there can be at most ${respMax} listeners`);
  if (server.label.length >= LABELS_MAX || server.label.some((label) => label.startsWith(MACHINE_LABEL)))
    problems.push(
      `label: with multiple processes, there can be at most ${LABELS_MAX - 1} labels, and none may start with ${MACHINE_LABEL}`,
    );
  return problems;
}

function firstPortOf({ processPorts, grpc }: NodeSettings, number: number): number {
  return (processPorts || splitAddress(grpc).port + PROCESS_PORTS_OFFSET) + (number - 1) * PORTS_PER_PROCESS;
}
