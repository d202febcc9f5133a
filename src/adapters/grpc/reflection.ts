/**
 * Server reflection (for `grpcurl` and `grpcui`), based on the .proto files. It is loaded on first use, because loading
 * it would take a fifth of a node's startup time, and most nodes never need it.
 */
import { EventEmitter } from 'node:events';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Server } from '@grpc/grpc-js';
import type * as protoLoader from '@grpc/proto-loader';
import type * as reflection from '@grpc/reflection';
import { must, SMALL_INPUT_BYTES } from '../../foundation/base/index.js';
import { toBuffer } from '../tcp/buffers.js';
import type { Method, ServerCall } from './server-call.js';

const SERVICES = ['grpc.reflection.v1.ServerReflection', 'grpc.reflection.v1alpha.ServerReflection'];
const CACHE_PROTO = 'quorate/v1/cache.proto';
const FILES = [
  CACHE_PROTO,
  'quorate/v1/control.proto',
  'quorate/v1/admin.proto',
  'quorate/v1/monitor.proto',
  'health/v1/health.proto',
];

/**
 * A method in the form that the reflection library passes to grpc-js. `handle` uses only the stream's `data` and `end`
 * events, and its `write` and `end` methods.
 */
interface LibraryMethod {
  readonly handle: (stream: EventEmitter & { write(reply: unknown): void; end(): void }) => void;
  readonly serialize: (reply: unknown) => Buffer;
  readonly deserialize: (request: Buffer) => unknown;
}

let loaded: ReadonlyMap<string, LibraryMethod> | null = null;

/** Returns the methods keyed by path. */
export function reflectionMethods(): [string, Method][] {
  return SERVICES.map((name) => `/${name}/ServerReflectionInfo`).map((path) => [
    path,
    (call) => serve(call, must((loaded ??= load()).get(path), path)),
  ]);
}

function serve(call: ServerCall, { handle, serialize, deserialize }: LibraryMethod): void {
  const stream = Object.assign(new EventEmitter(), {
    write(reply: unknown) {
      if (!call.write(serialize(reply))) call.pause();
    },
    end: () => call.finish(),
  });
  handle(stream);
  const onMessage = (bytes: Uint8Array): void => {
    try {
      stream.emit('data', deserialize(toBuffer(bytes)));
    } catch (error) {
      call.fail({ code: 'INVALID_ARGUMENT', message: `malformed request: ${String(error)}` });
    }
  };
  call.listen(
    {
      onMessage,
      onHalfClose: () => void stream.emit('end'),
      onDrain: () => call.resume(),
      onClose: () => undefined,
    },
    SMALL_INPUT_BYTES,
  );
}

/** The library registers its services on a server, so pass it a fake server that collects them. */
function load(): ReadonlyMap<string, LibraryMethod> {
  const { ReflectionService } = loadLibrary('@grpc/reflection') as typeof reflection;
  const { loadSync } = loadLibrary('@grpc/proto-loader') as typeof protoLoader;
  const found = new Map<string, LibraryMethod>();
  const collector: Pick<Server, 'addService'> = {
    addService(service, implementation) {
      for (const [name, { path, responseSerialize, requestDeserialize }] of Object.entries(service)) {
        const handle = must(implementation[name], name) as unknown as LibraryMethod['handle'];
        found.set(path, { handle, serialize: responseSerialize, deserialize: requestDeserialize });
      }
    },
  };
  const definition = loadSync(FILES, { includeDirs: protoDirectories(), keepCase: true });
  // All types share one list of encoded files.
  const fileLists = Object.values(definition).map(
    (type) => type.fileDescriptorProtos as Buffer[] | undefined,
  );
  for (const files of new Set(fileLists)) files?.forEach((file, i) => (files[i] = fixMapEntries(file)));
  new ReflectionService(definition).addToServer(collector as Server);
  return found;
}

interface MessageDescriptor {
  name: string;
  readonly options: { readonly mapEntry: boolean } | null;
  readonly field: { typeName: string }[];
  readonly nestedType: MessageDescriptor[];
}

/**
 * protobuf.js gives the entry type of `map<…> statuses` the name `Statuses`, but Go's tools require `StatusesEntry`.
 */
function fixMapEntries(encoded: Buffer): Buffer {
  const { FileDescriptorProto } = loadLibrary('protobufjs/ext/descriptor') as {
    FileDescriptorProto: {
      decode(bytes: Buffer): { messageType: MessageDescriptor[] };
      encode(file: object): { finish(): Uint8Array };
    };
  };
  const fix = ({ field, nestedType }: MessageDescriptor): void => {
    for (const nested of nestedType) {
      fix(nested);
      if (nested.options?.mapEntry !== true || nested.name.endsWith('Entry')) continue;
      for (const user of field) if (user.typeName === nested.name) user.typeName += 'Entry';
      nested.name += 'Entry';
    }
  };
  const file = FileDescriptorProto.decode(encoded);
  file.messageType.forEach(fix);
  return toBuffer(FileDescriptorProto.encode(file).finish());
}

function loadLibrary(name: string): unknown {
  const require = createRequire(import.meta.url);
  const bundle = bundleDirectory();
  if (bundle === null) return require(name);
  return (require(path.join(bundle, 'libraries.cjs')) as Record<string, unknown>)[name];
}

/** The directories with the .proto files: this package's, and the one that defines the health service. */
export function protoDirectories(): string[] {
  const health =
    bundleDirectory() ??
    path.dirname(createRequire(import.meta.url).resolve('grpc-health-check/package.json'));
  return [packageRoot(), health].map((directory) => path.join(directory, 'proto'));
}

/** Where the build puts the libraries and their .proto files. Returns null when running from source without a build. */
function bundleDirectory(): string | null {
  const directory = path.join(packageRoot(), 'dist', 'reflection');
  return existsSync(directory) ? directory : null;
}

/** Searches upward for the package root, because built files and source files are at different depths. */
function packageRoot(): string {
  let directory = path.dirname(fileURLToPath(import.meta.url));
  for (;;) {
    if (existsSync(path.join(directory, 'proto', CACHE_PROTO))) return directory;
    const parent = path.dirname(directory);
    if (parent === directory) throw new Error(`proto/${CACHE_PROTO} is not part of this installation`);
    directory = parent;
  }
}
