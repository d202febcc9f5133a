/**
 * Cuts the network between the nodes of a test cluster. A node is not told the address of a node on another side, so their links
 * break and are not opened again; its control calls to that node fail. Clients still reach every node.
 */
import type { NodeId } from '../../base/index.js';
import type { NodePorts } from '../../node/index.js';
import type { ControlClient, PeerNetwork, Timers } from '../../ports/index.js';

/** The network as one start of a node sees it. */
export class PartitionedNetwork {
  private readonly addresses = new Map<NodeId, string>();
  private peers: PeerNetwork | null = null;

  /** `isCut`: whether an address is on another side now. */
  constructor(private readonly isCut: (address: string) => boolean) {}

  wrap({ peers, controlClient, timers }: NodePorts): Pick<NodePorts, 'peers' | 'controlClient'> {
    this.peers = peers;
    const setAddress = (node: NodeId, address: string): void => {
      this.addresses.set(node, address);
      peers.setAddress(node, this.isCut(address) ? '' : address);
    };
    return { peers: { ...peers, setAddress }, controlClient: this.wrapCalls(controlClient, timers) };
  }

  /** To be called when the sides have changed. */
  update(): void {
    for (const [node, address] of this.addresses)
      this.peers?.setAddress(node, this.isCut(address) ? '' : address);
  }

  private wrapCalls(client: ControlClient, timers: Timers): ControlClient {
    return {
      ...(client.authenticated && { authenticated: this.wrapCalls(client.authenticated, timers) }),
      call: (address, method, request, deadlineMs, done) => {
        if (!this.isCut(address)) client.call(address, method, request, deadlineMs, done);
        else
          timers.soon(() => done({ code: 'UNAVAILABLE', message: `${address} is behind a partition` }, null));
      },
    };
  }
}
