/** Opens gRPC channels that get their addresses from a `NameResolver`, instead of the library's own lookups. */
import {
  Client,
  connectivityState,
  experimental,
  Metadata,
  status,
  type ChannelCredentials,
  type ChannelOptions,
  type ClientOptions,
} from '@grpc/grpc-js';
import { isIP } from 'node:net';
import type { NameResolver } from '../dns/name-resolver.js';

const SCHEME = 'quorate';
/** The channel option that connects a resolver to its owner. It is a function, because the library prints options as JSON. */
const OWNER_OPTION = 'quorate.owner';
/** The shortest time between two lookups for one channel. */
const LOOKUP_EVERY_MS = 1000;
const DEFAULT_PORT = 443;

interface Owner {
  readonly names: NameResolver;
  isConnecting(): boolean;
}

export function openChannel(
  address: string,
  credentials: ChannelCredentials,
  options: ClientOptions,
  names: NameResolver,
): Client {
  // An IP address needs no lookup, and the library reports a malformed address.
  if (isIP(hostOf(address)) !== 0 || hostOf(address) === '') return new Client(address, credentials, options);
  experimental.registerResolver(SCHEME, ChannelResolver);
  const owner: Owner = {
    names,
    isConnecting() {
      const state = client.getChannel().getConnectivityState(false);
      return state === connectivityState.CONNECTING || state === connectivityState.TRANSIENT_FAILURE;
    },
  };
  const client: Client = new Client(`${SCHEME}:${address}`, credentials, {
    ...options,
    [OWNER_OPTION]: () => owner,
  });
  return client;
}

/** Returns '' for a malformed address. */
export function hostOf(address: string): string {
  return experimental.splitHostPort(address)?.host ?? '';
}

class ChannelResolver implements experimental.Resolver {
  private readonly owner: Owner;
  private readonly host: string;
  private readonly port: number;
  /** Set while `follow` runs. The library reuses a resolver after `destroy`, so each run has its own object. */
  private run: { isRequested: boolean } | null = null;

  constructor(
    { path }: experimental.GrpcUri,
    private readonly listener: experimental.ResolverListener,
    options: ChannelOptions,
  ) {
    this.owner = (options[OWNER_OPTION] as () => Owner)();
    this.host = hostOf(path);
    this.port = experimental.splitHostPort(path)?.port ?? DEFAULT_PORT;
  }

  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return path;
  }

  updateResolution(): void {
    if (this.run === null) void this.follow();
    else this.run.isRequested = true;
  }

  destroy(): void {
    this.run = null;
  }

  /**
   * Looks the name up until the channel is connected. The library asks again only when a connection has failed, which
   * takes minutes if the old address drops packets.
   */
  private async follow(): Promise<void> {
    const { names } = this.owner;
    const run = { isRequested: false };
    this.run = run;
    do {
      run.isRequested = false;
      const first = await names.resolve(this.host).catch(() => []);
      if (this.run !== run) return;
      this.publish(first);
      const late = await names.lateAnswer(this.host);
      if (this.run !== run) return;
      if (late !== null && late.join() !== first.join()) this.publish(late);
      await new Promise((resolve) => setTimeout(resolve, LOOKUP_EVERY_MS).unref());
      if (this.run !== run) return;
    } while (run.isRequested || this.owner.isConnecting());
    this.run = null;
  }

  private publish(addresses: readonly string[]): void {
    const endpoints = addresses.map((host) => ({ addresses: [{ host, port: this.port }] }));
    const failure = { code: status.UNAVAILABLE, details: 'Name resolution failed', metadata: new Metadata() };
    const result =
      endpoints.length > 0
        ? experimental.statusOrFromValue(endpoints)
        : experimental.statusOrFromError<typeof endpoints>(failure);
    this.listener(result, {}, null, '');
  }
}
