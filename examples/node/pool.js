// Calls a service with `queue: true` from Node.js. Copy this file, and service_discovery.proto beside it.
//
//   const pool = new Pool('Speech', SpeechStub, ['127.0.0.1:5150']);
//   const answer = await pool.call('Transcribe', request, { timeoutMs: 60000 });
//   pool.close();
//
// A call waits in the queue, goes to the member that the balancer names, and tells the balancer how it has ended. If
// the balancer is lost, the calls move to the next one with their places and slots. While none answers, they wait.
const path = require('node:path');
const grpc = require('@grpc/grpc-js');
const { loadSync } = require('@grpc/proto-loader');

const definition = loadSync(path.join(__dirname, 'service_discovery.proto'), { longs: Number, defaults: true });
const Balancer = grpc.loadPackageDefinition(definition).Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc;
const { status } = grpc;
const { READY } = grpc.connectivityState;

const TICK_MS = 200;
const PING_TICKS = 4;
// Counted in ticks, so that a blocked event loop is not taken for a balancer that hangs.
const SILENT_TICKS = 8;
const CONNECT_MS = 500;
const IDLE_MS = 60000;
const MEMBER_ERRORS = ['UNKNOWN', 'RESOURCE_EXHAUSTED', 'UNIMPLEMENTED', 'INTERNAL', 'UNAVAILABLE', 'DATA_LOSS'];
const CHANNEL_OPTIONS = {
  'grpc.enable_http_proxy': 0,
  'grpc.use_local_subchannel_pool': 1,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 500,
};

const now = () => performance.now();
const isReady = (stub) => stub.getChannel().getConnectivityState(true) === READY;
const failure = (code, details) => Object.assign(new Error(`${code} ${status[code]}: ${details}`), { code, details });

function nameEnd(error) {
  if (!error) return 'ANSWERED';
  if (error.metadata?.get('quaestor-refused').length) return 'REFUSED';
  if (error.code === status.DEADLINE_EXCEEDED || error.code === status.CANCELLED) return 'ABANDONED';
  return MEMBER_ERRORS.includes(status[error.code]) ? 'FAILED' : 'ANSWERED';
}

class Pool {
  #service;
  #connectMember;
  #connectBalancer;
  #balancers;
  #members = new Map();
  #calls = new Map();
  #lastNumber = 0;
  #link = null;
  #trouble = '';
  #timer;

  // All clients must name the same balancers. `Stub` is the service's client class, and `options` are gRPC's.
  constructor(service, Stub, balancers, { credentials, balancerCredentials, options } = {}) {
    const plain = grpc.credentials.createInsecure();
    this.#service = service;
    this.#connectMember = (address) => new Stub(address, credentials ?? plain, { ...CHANNEL_OPTIONS, ...options });
    this.#connectBalancer = (address) => new Balancer(address, balancerCredentials ?? plain, CHANNEL_OPTIONS);
    this.#balancers = [...balancers].sort().map((address) => ({ address, stub: this.#connectBalancer(address) }));
    this.#timer = setInterval(() => this.#tick(), TICK_MS);
  }

  // Makes a unary call. Its errors have gRPC's `code` and `details`. After UNAVAILABLE, as when a member crashes, it is
  // repeated up to `maxTries`, so it can run twice. A call that no member has begun costs no try.
  async call(method, request, { timeoutMs, metadata = new grpc.Metadata(), maxTries = 2 } = {}) {
    if (!(timeoutMs > 0 && timeoutMs < 2 ** 31)) throw new RangeError('give each call a timeoutMs, below 24 days');
    const call = { beganAt: now(), timeoutMs: Math.ceil(timeoutMs), avoid: [], reason: 'no member was free' };
    for (let tries = 0; ; ) {
      const { error, answer, end } = await this.#try(call, (stub, deadline, done) =>
        stub[method](request, metadata, { deadline }, done),
      );
      if (!error) return answer;
      const wasBegun = end !== 'UNUSED' && end !== 'REFUSED';
      if (wasBegun && (error.code !== status.UNAVAILABLE || ++tries >= maxTries)) throw error;
      call.reason = error.details;
      await new Promise((resolve) => setTimeout(resolve, TICK_MS));
    }
  }

  // Ends the calls that wait. Those that run go on to their end.
  close() {
    clearInterval(this.#timer);
    this.#timer = null;
    this.#leaveBalancer();
    for (const call of this.#calls.values()) call.wake?.();
    for (const { stub } of [...this.#balancers, ...this.#members.values()]) stub.close();
  }

  async #try(call, send) {
    let end = 'UNUSED';
    Object.assign(call, { number: ++this.#lastNumber, slot: null, runsAt: '' });
    this.#calls.set(call.number, call);
    try {
      const address = await this.#takeSlot(call);
      if (!this.#members.has(address)) this.#members.set(address, { stub: this.#connectMember(address), usedUntil: 0 });
      const member = this.#members.get(address);
      member.usedUntil = Math.max(member.usedUntil, call.beganAt + call.timeoutMs);
      call.avoid = [address];
      if (!isReady(member.stub)) {
        const error = await new Promise((resolve) => member.stub.waitForReady(Date.now() + CONNECT_MS, resolve));
        if (error) return { error: failure(status.UNAVAILABLE, `no connection to ${address}`), end };
        if (now() > call.useBy) return { error: failure(status.UNAVAILABLE, `a slow connection to ${address}`), end };
      }
      const deadline = Date.now() + this.#leftMs(call);
      const [error, answer] = await new Promise((resolve) => send(member.stub, deadline, (...got) => resolve(got)));
      end = nameEnd(error);
      return { error, answer, end };
    } finally {
      this.#calls.delete(call.number);
      this.#write({ call: call.number, end });
    }
  }

  async #takeSlot(call) {
    this.#describe(call);
    if (!this.#link) this.#followFirstBalancer(false);
    for (;;) {
      if (!this.#timer) throw failure(status.CANCELLED, 'the pool is closed');
      if (this.#leftMs(call) <= 0) throw failure(status.DEADLINE_EXCEEDED, `no slot: ${this.#trouble || call.reason}`);
      const { slot } = call;
      call.slot = null;
      if (slot?.refusal) throw failure(status.RESOURCE_EXHAUSTED, `no slot: ${slot.refusal}`);
      const useBy = call.beganAt + (slot?.useByMs || Infinity);
      if (slot && now() <= useBy) {
        Object.assign(call, { runsAt: slot.address, useBy: slot.wantsReceipt ? Infinity : useBy });
        if (slot.wantsReceipt) this.#describe(call);
        return slot.address;
      }
      // The slot has lapsed.
      if (slot) this.#describe(call);
      const timer = setTimeout(() => call.wake(), this.#leftMs(call));
      await new Promise((resolve) => (call.wake = resolve));
      clearTimeout(timer);
    }
  }

  #leftMs(call) {
    return call.beganAt + call.timeoutMs - now();
  }

  #describe({ number, timeoutMs, beganAt, avoid, runsAt }) {
    this.#write({ call: number, timeoutMs, waitedMs: Math.floor(now() - beganAt), avoid, runsAt });
  }

  #write(request) {
    this.#link?.stream.write(request);
  }

  #tick() {
    const link = this.#link;
    if (link && ++link.quietTicks > PING_TICKS + SILENT_TICKS) this.#loseBalancer(link, 'it does not answer');
    else if (link && ++link.ticks % PING_TICKS === 0) this.#write({});
    if (this.#calls.size) this.#followFirstBalancer(true);
    for (const [address, { stub, usedUntil }] of this.#members) {
      if (now() > usedUntil + IDLE_MS && this.#members.delete(address)) stub.close();
    }
  }

  // Opens a stream to the first balancer that has not failed, or is back.
  #followFirstBalancer(isResumed) {
    const current = this.#link?.balancer;
    const isUsable = (each) => each === current || !each.retryAt || (isReady(each.stub) && now() > each.retryAt);
    const balancer = this.#timer && this.#balancers.find(isUsable);
    if (!balancer || balancer === current) return;
    this.#leaveBalancer();
    const link = { balancer, stream: balancer.stub.TakeSlots(), ticks: 0, quietTicks: PING_TICKS, hasAnswered: false };
    this.#link = link;
    link.stream.on('data', (response) => link === this.#link && this.#onResponse(link, response));
    link.stream.on('error', (error) => this.#loseBalancer(link, error.details));
    link.stream.on('end', () => this.#loseBalancer(link, 'it has ended the stream'));
    this.#write({ serviceName: this.#service, sendsReceipts: true, isResumed });
    // Those that run come first, so that their slots are not given away.
    for (const call of [...this.#calls.values()].sort((a, b) => !a.runsAt - !b.runsAt || a.beganAt - b.beganAt)) {
      this.#describe(call);
    }
  }

  #onResponse(link, response) {
    Object.assign(link, { quietTicks: 0, hasAnswered: true });
    this.#trouble = '';
    if (response.wantsPing) this.#write({});
    const call = this.#calls.get(response.call);
    if (call && !call.runsAt) {
      call.slot = response;
      call.wake();
    }
  }

  #loseBalancer(link, reason) {
    if (link !== this.#link) return;
    const { balancer } = link;
    const hangs = link.quietTicks > PING_TICKS + SILENT_TICKS;
    this.#trouble = `the balancer ${balancer.address}: ${reason}`;
    this.#leaveBalancer();
    // One that has answered may only have taken this client for hung.
    balancer.retryAt = link.hasAnswered && !hangs ? 0 : now() + TICK_MS;
    if (hangs) {
      // Its connection would stay ready.
      balancer.stub.close();
      balancer.stub = this.#connectBalancer(balancer.address);
    }
    if (this.#calls.size) this.#followFirstBalancer(true);
  }

  // The end of a stream frees its slots.
  #leaveBalancer() {
    const link = this.#link;
    this.#link = null;
    link?.stream.cancel();
    for (const call of this.#calls.values()) call.slot = null;
  }
}

module.exports = { Pool };
