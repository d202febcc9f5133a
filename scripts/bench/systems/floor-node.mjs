/**
 * A node of the "floor": a minimal server that shows the lowest cost of a replicated write and a confirmed read in
 * Node.js. It is only a baseline for benchmarks. It has no elections, checksums, limits or recovery, and only one node
 * may have clients.
 *
 * In each round, the node sends one batch of SETs to both peers, and writes it to a preallocated file with O_DSYNC. It
 * replies to the SETs once it and one peer have written them. It replies to GETs after one round trip to a peer, so
 * GETs can overtake SETs.
 *
 * The performance targets are ratios to this program's results, so making it faster or slower changes every target. It
 * is JavaScript so that it runs without a loader.
 *
 *   node floor-node.mjs FILE CLIENT_PORT PEER_PORT [PEER_PORTS_OF_RUNNING_NODES...]
 */
import { once } from 'node:events';
import fs from 'node:fs';
import net from 'node:net';

const HOST = '127.0.0.1';
const FILE_BYTES = 64 * 1024 * 1024;

/**
 * A frame between peers has a type (1 byte), a sequence number (4 bytes), the body's length (4 bytes), and the body.
 */
const HEADER_BYTES = 9;
const APPEND = 1;
const APPENDED = 2;
const CONFIRM = 3;
const CONFIRMED = 4;

const CR = 13;
const ZERO = 48;
/** A command is identified by its first letter. */
const SET = 83;
const GET = 71;
const OK = Buffer.from('+OK\r\n');
const NIL = Buffer.from('$-1\r\n');
const UNKNOWN = Buffer.from('-ERR unknown command\r\n');

const [file, ...ports] = process.argv.slice(2);
const [clientPort, peerPort, ...otherPeerPorts] = ports.map(Number);

fs.writeFileSync(file, Buffer.alloc(FILE_BYTES));
const descriptor = fs.openSync(file, fs.constants.O_RDWR | fs.constants.O_DSYNC);
fs.fsyncSync(descriptor);
let filePosition = 0;

/** A value is stored as its RESP reply. */
const table = new Map();
const peers = [];
/** The connections that have output waiting. */
const unflushed = new Set();
let isTurnScheduled = false;

/** The SETs of the next batch, and the client that sent each one. */
let openCommands = [];
let openClients = [];
const uncommitted = [];
let lastSent = 0;
let lastDurable = 0;
let lastAcknowledged = 0;

/** The batch bodies for the next disk write, and the subset that came from a peer. */
let unwritten = [];
let received = [];
let isWriting = false;

/**
 * GETs that wait for the next round trip, and GETs in the current one. Each is stored as a client followed by a key.
 */
let openReads = [];
let confirmingReads = null;

function header(type, number, length = 0) {
  const bytes = Buffer.allocUnsafe(HEADER_BYTES);
  bytes[0] = type;
  bytes.writeUInt32LE(number, 1);
  bytes.writeUInt32LE(length, 5);
  return bytes;
}

function send(connection, bytes) {
  connection.output.push(bytes);
  unflushed.add(connection);
}

function flush() {
  for (const connection of unflushed) {
    const { socket, output } = connection;
    socket.write(output.length === 1 ? output[0] : Buffer.concat(output));
    connection.output = [];
  }
  unflushed.clear();
}

/** Calls `onCommand` for each complete command, and returns the offset of the unparsed remainder. */
function parseCommands(bytes, onCommand) {
  let at = 0;
  while (at < bytes.length) {
    const start = at;
    let count = 0;
    for (at++; at < bytes.length && bytes[at] !== CR; at++) count = count * 10 + bytes[at] - ZERO;
    at += 2;
    let letter = 0;
    let keyStart = 0;
    let keyEnd = 0;
    let valueStart = 0;
    for (let i = 0; i < count; i++) {
      const argumentStart = at;
      let length = 0;
      for (at++; at < bytes.length && bytes[at] !== CR; at++) length = length * 10 + bytes[at] - ZERO;
      at += 2;
      if (i === 0) letter = bytes[at];
      else if (i === 1) {
        keyStart = at;
        keyEnd = at + length;
      } else if (i === 2) valueStart = argumentStart;
      at += length + 2;
    }
    if (at > bytes.length) return start;
    onCommand(letter, bytes, start, at, keyStart, keyEnd, valueStart);
  }
  return at;
}

function applySet(_letter, bytes, _start, end, keyStart, keyEnd, valueStart) {
  table.set(bytes.latin1Slice(keyStart, keyEnd), bytes.latin1Slice(valueStart, end));
}

function scheduleTurn() {
  if (isTurnScheduled) return;
  isTurnScheduled = true;
  setImmediate(runTurn);
}

function runTurn() {
  isTurnScheduled = false;
  if (!isWriting && openCommands.length > 0) sendBatch();
  if (openReads.length > 0 && confirmingReads === null) {
    confirmingReads = openReads;
    openReads = [];
    send(peers[0], header(CONFIRM, 0));
  }
  flush();
  if (!isWriting && unwritten.length > 0) writeFile();
}

function sendBatch() {
  const body = Buffer.concat(openCommands);
  uncommitted.push({ number: ++lastSent, body, clients: openClients });
  openCommands = [];
  openClients = [];
  unwritten.push(body);
  for (const peer of peers) {
    send(peer, header(APPEND, lastSent, body.length));
    send(peer, body);
  }
}

function writeFile() {
  const bytes = Buffer.concat(unwritten);
  const lastOwn = lastSent;
  const ofPeers = received;
  unwritten = [];
  received = [];
  isWriting = true;
  if (filePosition + bytes.length > FILE_BYTES) filePosition = 0;
  fs.write(descriptor, bytes, 0, bytes.length, filePosition, (error) => {
    if (error) throw error;
    isWriting = false;
    lastDurable = lastOwn;
    for (const { peer, number, body } of ofPeers) {
      send(peer, header(APPENDED, number));
      parseCommands(body, applySet);
    }
    commit();
    flush();
    scheduleTurn();
  });
  filePosition += bytes.length;
}

function commit() {
  while (uncommitted.length > 0 && uncommitted[0].number <= Math.min(lastDurable, lastAcknowledged)) {
    const { body, clients } = uncommitted.shift();
    parseCommands(body, applySet);
    for (const client of clients) send(client, OK);
  }
}

function replyToReads() {
  for (let i = 0; i < confirmingReads.length; i += 2) {
    const value = table.get(confirmingReads[i + 1]);
    send(confirmingReads[i], value === undefined ? NIL : Buffer.from(value, 'latin1'));
  }
  confirmingReads = null;
}

/** Handles each complete frame, and returns the offset of the unparsed remainder. */
function readFrames(peer, bytes) {
  let at = 0;
  while (at + HEADER_BYTES <= bytes.length) {
    const end = at + HEADER_BYTES + bytes.readUInt32LE(at + 5);
    if (end > bytes.length) break;
    const type = bytes[at];
    const number = bytes.readUInt32LE(at + 1);
    if (type === APPEND) {
      const body = bytes.subarray(at + HEADER_BYTES, end);
      unwritten.push(body);
      received.push({ peer, number, body });
    } else if (type === APPENDED) {
      lastAcknowledged = Math.max(lastAcknowledged, number);
      commit();
    } else if (type === CONFIRM) send(peer, header(CONFIRMED, number));
    else replyToReads();
    at = end;
  }
  return at;
}

/** `consume` returns how many bytes it used. The remaining bytes are passed to it again with the next chunk. */
function readFrom(socket, consume) {
  let rest = null;
  socket.setNoDelay(true);
  socket.on('error', () => undefined);
  socket.on('data', (chunk) => {
    const bytes = rest === null ? chunk : Buffer.concat([rest, chunk]);
    const used = consume(bytes);
    rest = used < bytes.length ? bytes.subarray(used) : null;
    scheduleTurn();
  });
}

function addPeer(socket) {
  const peer = { socket, output: [] };
  peers.push(peer);
  readFrom(socket, (bytes) => readFrames(peer, bytes));
}

function addClient(socket) {
  const client = { socket, output: [] };
  const onCommand = (letter, bytes, start, end, keyStart, keyEnd) => {
    if (letter === SET) {
      openCommands.push(bytes.subarray(start, end));
      openClients.push(client);
    } else if (letter === GET) openReads.push(client, bytes.latin1Slice(keyStart, keyEnd));
    else send(client, UNKNOWN);
  };
  readFrom(socket, (bytes) => parseCommands(bytes, onCommand));
}

await once(net.createServer(addPeer).listen(peerPort, HOST), 'listening');
for (const port of otherPeerPorts) {
  const socket = net.connect(port, HOST);
  await once(socket, 'connect');
  addPeer(socket);
}
net.createServer(addClient).listen(clientPort, HOST);
