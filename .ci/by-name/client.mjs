// Usage: client.mjs LIBRARY TARGET. Prints each response until the file `stop` exists, and exits at the first failure.
import assert from 'node:assert';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import http from 'node:http';
import { text } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import grpc from '@grpc/grpc-js';
import axios from 'axios';

const [library, target] = process.argv.slice(2);
let channel;

const calls = {
  async http() {
    const [response] = await once(http.get(target), 'response');
    const body = await text(response);
    assert.equal(response.statusCode, 200, body);
    return body;
  },
  async fetch() {
    const response = await fetch(target);
    const body = await response.text();
    assert.equal(response.status, 200, body);
    return body;
  },
  async axios() {
    return (await axios.get(target)).data;
  },
  grpc() {
    channel ??= new grpc.Client(target, grpc.credentials.createInsecure());
    return promisify(channel.makeUnaryRequest).call(channel, '/test.Instance/Name', Buffer.from, String, '');
  },
  async websocket() {
    const socket = new WebSocket(target);
    await once(socket, 'open');
    socket.send('hello');
    const [message] = await once(socket, 'message');
    socket.close();
    return message.data;
  },
};

do {
  console.log((await calls[library]()).trim());
  await setTimeout(100);
} while (!existsSync('stop'));
