// Calls the echo workers through examples/node/pool.js: node node_caller.js BALANCER...
// Each line of the input is a request and its timeout, or `block` and a time. Each call prints its answer or its error.
const readline = require('node:readline');
const grpc = require('@grpc/grpc-js');
const { Pool } = require('./pool.js');

const method = { path: '/Echo/UnaryUnary', requestSerialize: (text) => Buffer.from(text), responseDeserialize: String };
const pool = new Pool('Worker', grpc.makeGenericClientConstructor({ method }), process.argv.slice(2));

readline
  .createInterface({ input: process.stdin })
  .on('line', (line) => {
    const [request, ms] = line.split(' ');
    if (request === 'block') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(ms));
    else {
      const options = { timeoutMs: Number(ms), background: request === 'background', idempotent: request === 'idempotent' };
      pool.call('method', request, options).then(console.log, (error) => console.log(error.message));
    }
  })
  .on('close', () => pool.close());
