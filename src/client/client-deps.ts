/** The dependencies that a client's components share. `cache-client.ts` creates them. */
import type { ClientTracer, ValueFormats } from '../foundation/ports/index.js';
import type { AgeClock } from './age-clock.js';
import type { CallRunner } from './calls/call-runner.js';
import type { Waits } from './calls/waits.js';
import type { ClientEvents } from './client-events.js';
import type { RequestDispatcher, RequestDispatcherPorts } from './dispatch/request-dispatcher.js';
import type { KnownTags } from './keys/known-tags.js';
import type { SharedReads } from './keys/shared-reads.js';

export interface ClientPorts extends RequestDispatcherPorts {
  readonly formats: ValueFormats;
  /** Null if tracing is off. */
  readonly tracer: ClientTracer | null;
}

export interface ClientDeps extends ClientPorts {
  readonly ageClock: AgeClock;
  readonly dispatcher: RequestDispatcher;
  /** Resolves when the first shard map arrives. */
  readonly mapIsKnown: Promise<void>;
  readonly runner: CallRunner;
  readonly waits: Waits;
  readonly knownTags: KnownTags;
  readonly markerReads: SharedReads;
  readonly events: ClientEvents;
}
