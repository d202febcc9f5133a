/** Formats a message as one line of text, for the node's log and the scripted tests. */
import { decodeUtf8 } from '../../foundation/base/index.js';
import { EntryKind, type Configuration, type Entry, type Message } from './types.js';

/** Longer entry data is truncated so that a message fits on one line. */
const DATA_SHOWN_MAX = 24;

function describeEntry(entry: Entry): string {
  const place = `${entry.index}@${entry.term}`;
  switch (entry.kind) {
    case EntryKind.empty:
      return place;
    case EntryKind.configuration:
      return `${place} configuration`;
    case EntryKind.normal:
      return `${place} ${describeData(entry.data)}`;
  }
}

function describeData(data: Uint8Array): string {
  const text = JSON.stringify(decodeUtf8(data, 0, Math.min(data.length, DATA_SHOWN_MAX)));
  return data.length > DATA_SHOWN_MAX ? `${text}+${data.length - DATA_SHOWN_MAX}` : text;
}

export function describeEntries(entries: readonly Entry[]): string {
  return `[${entries.map(describeEntry).join(', ')}]`;
}

export function describeConfiguration(configuration: Configuration): string {
  const parts = [`v${configuration.version} voters=(${configuration.voters.join(' ')})`];
  if (configuration.outgoing.length > 0) parts.push(`outgoing=(${configuration.outgoing.join(' ')})`);
  if (configuration.learners.length > 0) parts.push(`learners=(${configuration.learners.join(' ')})`);
  if (configuration.learnersNext.length > 0) parts.push(`next=(${configuration.learnersNext.join(' ')})`);
  if (configuration.autoLeave) parts.push('auto-leave');
  return parts.join(' ');
}

/** Includes the start of each entry's data, so it must not be logged. */
export function describeMessage(message: Message): string {
  return describeWith(message, describeEntries);
}

/** Like `describeMessage`, but gives only the number and total size of the entries. */
export function summarizeMessage(message: Message): string {
  return describeWith(
    message,
    (entries) => `entries=${entries.length} bytes=${entries.reduce((sum, { data }) => sum + data.length, 0)}`,
  );
}

function describeWith(message: Message, textOf: typeof describeEntries): string {
  return `${message.from}->${message.to} ${message.type} term=${message.term}${describeBody(message, textOf)}`;
}

function describeBody(message: Message, textOf: typeof describeEntries): string {
  switch (message.type) {
    case 'append': {
      const entries = message.entries.length > 0 ? ` ${textOf(message.entries)}` : '';
      return ` after ${message.prevIndex}@${message.prevTerm} commit=${message.commit}${entries}`;
    }
    case 'append_response':
      return message.reject
        ? ` rejected=${message.index} hint=${message.hintIndex}@${message.hintTerm}`
        : ` index=${message.index}`;
    case 'heartbeat':
      return ` commit=${message.commit}${message.quiesce ? ' quiesce' : ''}`;
    case 'vote':
      return `${message.pre ? ' pre' : ''}${message.transfer ? ' transfer' : ''} last=${message.lastIndex}@${message.lastTerm}`;
    case 'vote_response':
      return `${message.pre ? ' pre' : ''} ${message.granted ? 'granted' : 'rejected'}`;
    case 'read_round':
    case 'read_round_response':
      return ` round=${message.round}${message.promiseMs > 0 ? ` promise=${message.promiseMs}ms` : ''}`;
    case 'append_receipt':
    case 'commit':
      return ` index=${message.index}`;
    case 'lease_grant': {
      const { context, grant, durationMs, index } = message;
      return ` context=${context} ${durationMs > 0 ? `grant=${grant} for=${durationMs}ms index=${index}` : 'refused'}`;
    }
    case 'lease_revoke':
    case 'lease_return':
      return ` grant=${message.grant}`;
    case 'read_request':
    case 'lease_request':
      return ` context=${message.context}`;
    case 'read_reply':
      return ` context=${message.context} ${message.ok ? `index=${message.index}` : 'rejected'}`;
    case 'snapshot': {
      const { index, term, configuration } = message.snapshot;
      return ` ${index}@${term} ${describeConfiguration(configuration)}`;
    }
    case 'removed':
      return ` since v${message.configurationVersion}`;
    case 'heartbeat_response':
      return message.quiesced ? ' quiesced' : '';
    case 'timeout_now':
    case 'suspect':
      return '';
  }
}
