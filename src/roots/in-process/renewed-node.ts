/** An embedded node through all its starts: when its cluster in memory is lost, a new node takes its place. */
import { QuorateError, type NodeId } from '../../base/index.js';
import type { LoadedSettings } from '../../settings/index.js';
import { InProcessNode, type InProcessNodeDeps } from './in-process-node.js';

export class RenewedNode {
  /** The present start. The caller starts the first one. */
  current: InProcessNode;
  /** Resolves once the last start has ended: with the fatal error, or with null after `stop`. */
  readonly ended: Promise<QuorateError | null>;
  private isLost = false;
  private isStopped = false;

  /** Throws as `InProcessNode` does. */
  constructor(
    private readonly loaded: LoadedSettings,
    private readonly deps: Omit<InProcessNodeDeps, 'onClusterLost'>,
  ) {
    this.current = this.create();
    this.ended = this.renewUntilEnd();
  }

  get id(): NodeId {
    return this.current.status().nodeId;
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await this.current.stop();
  }

  private create(): InProcessNode {
    const onClusterLost = (): void => {
      this.isLost = true;
      void this.current.kill();
    };
    return new InProcessNode(this.loaded, { ...this.deps, onClusterLost });
  }

  private async renewUntilEnd(): Promise<QuorateError | null> {
    for (;;) {
      const failure = await this.current.ended;
      if (failure !== null || !this.isLost || this.isStopped) return failure;
      this.isLost = false;
      try {
        this.current = this.create();
      } catch (error) {
        if (QuorateError.is(error)) return error;
        throw error;
      }
      this.current.start().catch(() => undefined); // `ended` tells of a failure
    }
  }
}
