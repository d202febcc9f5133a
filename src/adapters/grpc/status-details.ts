/**
 * The status of a failed call, in gRPC's standard form: the trailer `grpc-status-details-bin` holds a `google.rpc.Status`
 * with an `ErrorInfo`, and with a `RetryInfo` if waiting helps (docs/design/clients.md#grpc).
 *
 * The few fields are encoded by hand, so that neither the server nor reflection needs more proto files. In return,
 * grpcurl prints the details only in Base64. The statuses that grpc-js sends by itself have no details.
 */
import { Metadata, status, type StatusObject } from '@grpc/grpc-js';
import { ERROR_REASONS, retryAfterMs, type ErrorReason } from '../../foundation/base/index.js';
import {
  EMPTY_BYTES,
  MalformedMessage,
  WireReader,
  WireType,
  WireWriter,
  writeString,
  writeUint64,
} from '../../foundation/base/protobuf/index.js';
import type { CacheFailure } from '../../foundation/ports/index.js';
import { toBuffer } from '../tcp/buffers.js';

export type CallFailure = Pick<CacheFailure, 'code' | 'message'> & Partial<Pick<CacheFailure, 'details'>>;

const DETAILS_KEY = 'grpc-status-details-bin';
const DOMAIN = 'quorate';
const ERROR_INFO = 'type.googleapis.com/google.rpc.ErrorInfo';
const RETRY_INFO = 'type.googleapis.com/google.rpc.RetryInfo';

/** The numbers of the fields that are used. */
const Status = { code: 1, message: 2, details: 3 } as const;
const Any = { typeUrl: 1, value: 2 } as const;
const ErrorInfo = { reason: 1, domain: 2, metadata: 3 } as const;
const MapEntry = { key: 1, value: 2 } as const;
const RetryInfo = { retryDelay: 1 } as const;
const Duration = { seconds: 1, nanos: 2 } as const;

/**
 * The trailers contain the message twice: percent-encoded, and in Base64. This limits both together, because most gRPC
 * libraries replace a status whose trailers exceed 8 KiB with an error of their own.
 */
const MESSAGE_COPIES_BYTES_MAX = 6500;

export function statusOf(
  { code: reason, message, details }: CallFailure,
  canBeDefinite: boolean,
  code = status[ERROR_REASONS[reason].grpc],
): StatusObject {
  const text = sendable(message);
  const { retry } = ERROR_REASONS[reason];
  const definite = canBeDefinite && ERROR_REASONS[reason].definite;
  const w = new WireWriter(512);
  const nested = (field: number, write: () => void): void => {
    const bodyAt = w.tag(field, WireType.bytes).openNested();
    write();
    w.closeNested(bodyAt);
  };
  const detail = (typeUrl: string, write: () => void): void =>
    nested(Status.details, () => {
      writeString(w, Any.typeUrl, typeUrl);
      nested(Any.value, write);
    });

  writeUint64(w, Status.code, code);
  writeString(w, Status.message, text);
  detail(ERROR_INFO, () => {
    writeString(w, ErrorInfo.reason, reason);
    writeString(w, ErrorInfo.domain, DOMAIN);
    for (const [key, value] of Object.entries({ definite, retry, ...details })) {
      if (value === 0 || value === '') continue;
      nested(ErrorInfo.metadata, () => {
        writeString(w, MapEntry.key, key);
        writeString(w, MapEntry.value, String(value));
      });
    }
  });
  const delayMs = retryAfterMs(reason);
  if (delayMs > 0) {
    detail(RETRY_INFO, () =>
      nested(RetryInfo.retryDelay, () => {
        writeUint64(w, Duration.seconds, Math.floor(delayMs / 1000));
        writeUint64(w, Duration.nanos, (delayMs % 1000) * 1_000_000);
      }),
    );
  }
  const metadata = new Metadata();
  metadata.set(DETAILS_KEY, toBuffer(w.detach()));
  return { code, details: text, metadata };
}

/**
 * Cuts out the middle of a message that is too long, because its end often has the advice. The round trip through UTF-8
 * replaces lone surrogates, which would make grpc-js throw.
 */
function sendable(message: string): string {
  for (let length = MESSAGE_COPIES_BYTES_MAX; ; length = Math.floor(length * 0.9)) {
    const half = length >> 1;
    const bytes = Buffer.from(
      message.length > length ? `${message.slice(0, half)}...${message.slice(-half)}` : message,
    );
    const text = bytes.toString();
    if (encodeURI(text).length + (bytes.length * 4) / 3 <= MESSAGE_COPIES_BYTES_MAX) return text;
  }
}

/** Returns the reason in a failed call's trailers, or null if no node has sent one that this build knows. */
export function reasonIn(trailers: Metadata): ErrorReason | null {
  const [encoded] = trailers.get(DETAILS_KEY);
  if (encoded === undefined || typeof encoded === 'string') return null;
  try {
    for (const detail of fieldsOf(encoded, Status.details)) {
      if (textOf(detail, Any.typeUrl) !== ERROR_INFO) continue;
      const [info = EMPTY_BYTES] = fieldsOf(detail, Any.value);
      const reason = textOf(info, ErrorInfo.reason);
      if (textOf(info, ErrorInfo.domain) === DOMAIN && Object.hasOwn(ERROR_REASONS, reason))
        return reason as ErrorReason;
    }
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
  }
  return null;
}

/** The values of a length-delimited field. */
function fieldsOf(message: Uint8Array, field: number): Uint8Array[] {
  const values: Uint8Array[] = [];
  for (const r = new WireReader().reset(message); !r.atEnd;) {
    const tag = r.tag();
    if (tag >>> 3 === field) values.push(r.expect(tag, WireType.bytes).view());
    else r.skip(tag);
  }
  return values;
}

function textOf(message: Uint8Array, field: number): string {
  return toBuffer(fieldsOf(message, field).at(-1) ?? EMPTY_BYTES).toString();
}
