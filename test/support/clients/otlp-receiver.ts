/** A small collector for tests. It receives spans as JSON over OTLP/HTTP, and renders traces as trees. */
import {
  createServer,
  type IncomingHttpHeaders,
  type IncomingMessage,
  type Server,
  type ServerResponse,
} from 'node:http';
import { createServer as createTlsServer, type ServerOptions } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { createGunzip } from 'node:zlib';
import * as z from 'zod';

const value = z.union([
  z.strictObject({ stringValue: z.string() }),
  z.strictObject({ intValue: z.string().regex(/^-?\d+$/) }),
]);
const attributes = z
  .array(z.strictObject({ key: z.string(), value }))
  .transform((list) => Object.fromEntries(list.map(({ key, value }) => [key, Object.values(value)[0]])));
const nanos = z.string().regex(/^\d{19}$/);
/** The fields of `Span` in OTLP's trace.proto that a node uses. */
const span = z.strictObject({
  traceId: z.string().regex(/^[0-9a-f]{32}$/),
  spanId: z.string().regex(/^[0-9a-f]{16}$/),
  parentSpanId: z.string().regex(/^([0-9a-f]{16})?$/),
  name: z.string(),
  kind: z.int().min(1).max(5),
  startTimeUnixNano: nanos,
  endTimeUnixNano: nanos,
  attributes,
  status: z.strictObject({ code: z.int().optional(), message: z.string().optional() }),
});
const scopeSpans = z.array(z.strictObject({ scope: z.object({ name: z.string() }), spans: z.array(span) }));
const exportRequest = z.strictObject({
  resourceSpans: z.array(z.strictObject({ resource: z.strictObject({ attributes }), scopeSpans })),
});

export type ReceivedSpan = z.output<typeof span> & { readonly resource: z.output<typeof attributes> };

/** With `reset`, the connection is closed without a response. With `silent`, it stays open. */
export type CollectorResponse =
  | { status: number; headers?: Record<string, string>; body?: string }
  | 'reset'
  | 'silent';

export class OtlpReceiver {
  readonly spans: ReceivedSpan[] = [];
  readonly requests: { path: string; headers: IncomingHttpHeaders; body: string }[] = [];
  /** One for each request. Further requests succeed. */
  responses: CollectorResponse[] = [];
  private readonly server: Server;

  constructor(private readonly tls?: ServerOptions) {
    const receive = this.receive.bind(this);
    this.server = tls === undefined ? createServer(receive) : createTlsServer(tls, receive);
  }

  private receive(request: IncomingMessage, response: ServerResponse): void {
    void text(request.headers['content-encoding'] === 'gzip' ? request.pipe(createGunzip()) : request).then(
      (body) => {
        this.requests.push({ path: request.url ?? '', headers: request.headers, body });
        for (const { resource, scopeSpans } of exportRequest.parse(JSON.parse(body)).resourceSpans)
          this.spans.push(
            ...scopeSpans.flatMap(({ spans }) =>
              spans.map((one) => ({ ...one, resource: resource.attributes })),
            ),
          );
        const next = this.responses.shift() ?? { status: 200 };
        if (next === 'reset') request.socket.destroy();
        if (typeof next === 'string') return;
        response
          .writeHead(next.status, { 'content-type': 'application/json', ...next.headers })
          .end(next.body ?? '{}');
      },
    );
  }

  /** Starts listening and returns the collector's URL. */
  async listen(): Promise<string> {
    await new Promise<void>((resolve) => this.server.listen(0, '127.0.0.1', resolve));
    return `${this.tls === undefined ? 'http' : 'https'}://127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  close(): Promise<unknown> {
    this.server.closeAllConnections();
    return new Promise((resolve) => this.server.close(resolve));
  }

  /** Renders the descendants of the span with this id. */
  treeBelow(spanId: string): string {
    return drawTree(
      this.spans.map(({ spanId, parentSpanId, name, status }) => ({
        spanId,
        parentId: parentSpanId,
        name,
        error: status.message ?? null,
      })),
      spanId,
    );
  }
}

interface TreeSpan {
  readonly spanId: string;
  readonly parentId: string;
  readonly name: string;
  readonly error: string | null;
}

/** Renders spans as `name!ERROR(child, child)`, with the children in alphabetical order. */
export function drawTree(spans: readonly TreeSpan[], parentId: string): string {
  const draw = ({ name, error, spanId }: TreeSpan): string => {
    const children = drawTree(spans, spanId);
    return `${name}${error === null ? '' : `!${error}`}${children === '' ? '' : `(${children})`}`;
  };
  return spans
    .filter((one) => one.parentId === parentId)
    .map(draw)
    .sort()
    .join(', ');
}
