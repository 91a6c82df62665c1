// Calls a service with `queue: true` from Node.js. Copy this file, and service_discovery.proto beside it.
//
//   const pool = new Pool('Speech', SpeechStub, ['127.0.0.1:5150']);
//   const answer = await pool.call('Transcribe', request, { timeoutMs: 60000 });
//   pool.close();
//
// A call waits in the queue, goes to the member that the balancer names, and tells the balancer how it has ended. If
// the balancer is lost, the calls move to the next one with their places and slots. While none answers, they wait.
const { randomUUID } = require('node:crypto');
const diagnostics = require('node:diagnostics_channel');
const net = require('node:net');
const path = require('node:path');
const grpc = require('@grpc/grpc-js');
const { loadSync } = require('@grpc/proto-loader');

const definition = loadSync(path.join(__dirname, 'service_discovery.proto'), { longs: Number, defaults: true });
const Balancer = grpc.loadPackageDefinition(definition).Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc;
const { status } = grpc;
const { READY, TRANSIENT_FAILURE } = grpc.connectivityState;

const TICK_MS = 200;
const PING_TICKS = 4;
// Counted in ticks, so that a blocked event loop is not taken for a balancer that hangs.
const SILENT_TICKS = 8;
const CONNECT_MS = 500;
const IDLE_MS = 60000;
const KEEPALIVE_MS = 1000;
const PROBE_MS = 5000;
const SURVEY_MS = 1000;
const MAX_FREE_REFUSALS = 10;
const MAX_UNHEARD = 10000;
const IDEMPOTENT = 'quaestor-idempotent';
const CLIENT_NAME = `${path.basename(process.argv[1] ?? 'node')} (pid ${process.pid})`;
const MEMBER_ERRORS = [
  'UNKNOWN', 'DEADLINE_EXCEEDED', 'RESOURCE_EXHAUSTED', 'UNIMPLEMENTED', 'INTERNAL', 'UNAVAILABLE', 'DATA_LOSS',
];
const CHANNEL_OPTIONS = {
  'grpc.enable_http_proxy': 0,
  'grpc.use_local_subchannel_pool': 1,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 500,
};

const now = () => performance.now();
const getState = (stub) => stub.getChannel().getConnectivityState(true);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const failure = (code, details) => Object.assign(new Error(`${code} ${status[code]}: ${details}`), { code, details });

// A refusal repeats the call's user-agent. One that the member has only passed on names another address.
const nameMember = (address) => `quaestor/${address}`;

function nameEnd(error, stub, { address, mayCancel }) {
  if (!error) return 'ANSWERED';
  if (error.metadata?.get('quaestor-refused')[0]?.split(' ').includes(nameMember(address))) return 'REFUSED';
  const isLost = error.code === status.UNAVAILABLE && stub.getChannel().getConnectivityState(false) !== READY;
  if (isLost || (mayCancel && [status.DEADLINE_EXCEEDED, status.CANCELLED].includes(error.code))) return 'ABANDONED';
  const isLarge = error.code === status.RESOURCE_EXHAUSTED && /larger than max|exceeds (the )?max/.test(error.details);
  return MEMBER_ERRORS.includes(status[error.code]) && !isLarge ? 'FAILED' : 'ANSWERED';
}

function nameResult(error, end, { isLeft }) {
  if (end !== 'ABANDONED') return isLeft && end === 'ANSWERED' ? 'expired_running' : end.toLowerCase();
  return { [status.DEADLINE_EXCEEDED]: 'expired_running', [status.CANCELLED]: 'cancelled' }[error.code] ?? 'failed';
}

// A refusal is an answer, too: a member that drains has stopped listening.
function isAnswering(host, port) {
  const probe = net.connect({ host, port, timeout: PROBE_MS }).unref();
  return new Promise((resolve) => {
    probe.on('connect', () => resolve(true));
    probe.on('error', (error) => resolve(error.code !== 'EHOSTUNREACH'));
    // After a blocked event loop, timers come before the news of the connection.
    probe.on('timeout', () => setImmediate(resolve, false));
  }).finally(() => probe.destroy());
}

class Pool {
  #service;
  #methods;
  #background;
  #idempotent;
  #connectMember;
  #connectBalancer;
  #balancers;
  #members = new Map();
  #calls = new Map();
  // The results of calls that have ended while no balancer answered.
  #unheard = [];
  #lastNumber = 0;
  #link = null;
  #trouble = '';
  #connectFailure = '';
  #isClosed = false;
  #timer;
  #surveyedAt = -Infinity;

  // Name all balancers of the cluster. `Stub` is the service's client class, and `options` are gRPC's.
  // With `background`, here or for one call, a call takes only a slot that no other wants.
  // With `idempotent`, likewise, it may run twice. Without it, the `idempotency_level` in its proto says so.
  constructor(service, Stub, balancers, settings = {}) {
    const { credentials, balancerCredentials, options, background = false, idempotent } = settings;
    if (!Array.isArray(balancers) || !balancers.length || !balancers.every((each) => /.:\d+$/.test(each))) {
      throw new TypeError(`balancers must be a list of at least one 'host:port', got ${JSON.stringify(balancers)}`);
    }
    const plain = grpc.credentials.createInsecure();
    this.#service = service;
    this.#methods = Stub.service;
    this.#background = background;
    this.#idempotent = idempotent;
    this.#connectMember = (address) => {
      const agent = `${options?.['grpc.secondary_user_agent'] ?? ''} ${nameMember(address)}`.trim();
      return new Stub(address, credentials ?? plain, { ...CHANNEL_OPTIONS, ...options, 'grpc.secondary_user_agent': agent });
    };
    this.#connectBalancer = (address) => new Balancer(address, balancerCredentials ?? plain, CHANNEL_OPTIONS);
    this.#balancers = [...balancers].sort().map((address) => ({ address, stub: this.#connectBalancer(address) }));
    this.#timer = setInterval(() => this.#tick(), TICK_MS);
    diagnostics.subscribe('net.client.socket', this.#onSocket);
  }

  // Makes a unary call. Its errors have gRPC's `code` and `details`. A call that no member has begun is repeated,
  // unless it is refused very often. After UNAVAILABLE, as when a member crashes, or RESOURCE_EXHAUSTED, an idempotent
  // call is repeated up to `maxTries`, and no other.
  async call(method, request, { timeoutMs, metadata: given, maxTries = 2, background, idempotent } = {}) {
    if (!(timeoutMs > 0 && timeoutMs < 2 ** 31)) throw new RangeError('give each call a timeoutMs, below 24 days');
    if (!Object.hasOwn(this.#methods, method)) throw new TypeError(`the service has no method ${method}`);
    const { path: name, requestSerialize, responseDeserialize, options } = this.#methods[method];
    const metadata = given?.clone() ?? new grpc.Metadata();
    const [declared] = metadata.get(IDEMPOTENT);
    // A server may pass its metadata on to a call of which nothing is declared.
    metadata.remove(IDEMPOTENT);
    const isInProto = ['NO_SIDE_EFFECTS', 'IDEMPOTENT'].includes(options?.idempotency_level);
    const isIdempotent = idempotent ?? (declared === undefined ? (this.#idempotent ?? isInProto) : declared === '1');
    // Before it has a slot, so that a bad request does not count against a member.
    const bytes = requestSerialize(request);
    const send = (stub, deadline, done) =>
      stub.makeUnaryRequest(name, () => bytes, responseDeserialize, request, metadata, { deadline }, done);
    const call = { method: name, beganAt: now(), timeoutMs: Math.ceil(timeoutMs), workedMs: 0, avoid: [], reason: '' };
    Object.assign(call, { size: bytes.length, requestId: randomUUID(), sent: 0 });
    const [mark] = metadata.get('quaestor-background');
    call.isBackground = Boolean(background ?? (mark === undefined ? this.#background : mark !== '0'));
    let [tries, refusals] = [0, 0];
    const shouldRepeat = (error, end) => {
      const wasBegun = end !== 'UNUSED' && (end !== 'REFUSED' || ++refusals > MAX_FREE_REFUSALS);
      const mayPass = error.code === status.UNAVAILABLE || (error.code === status.RESOURCE_EXHAUSTED && end === 'FAILED');
      return !call.isLeft && (!wasBegun || (isIdempotent && mayPass && ++tries < maxTries));
    };
    for (;;) {
      const left = new Promise((resolve) => (call.leave = resolve));
      const { error, answer, result } = await Promise.race([left, this.#try(call, send, shouldRepeat)]);
      if (!error) return answer;
      if (result !== 'repeated') throw error;
      call.reason = error.details;
      await sleep(Math.max(0, Math.min(TICK_MS, this.#leftMs(call))));
    }
  }

  // Ends the calls that wait. Those that run keep their slots, and the connections close after the last of them.
  close() {
    this.#isClosed = true;
    for (const call of this.#calls.values()) call.wake?.();
    if (this.#calls.size) return;
    clearInterval(this.#timer);
    diagnostics.unsubscribe('net.client.socket', this.#onSocket);
    const stream = this.#link?.stream;
    this.#link = null;
    stream?.end();
    // Not at once, so that the last outcomes arrive.
    setTimeout(() => stream?.cancel(), TICK_MS).unref();
    for (const { stub } of [...this.#balancers, ...this.#members.values()]) stub.close();
  }

  async #try(call, send, shouldRepeat) {
    if (this.#isClosed) throw failure(status.CANCELLED, 'the pool is closed');
    let end = 'UNUSED';
    let result = '';
    let avoid = [];
    Object.assign(call, { number: ++this.#lastNumber, slot: null, runsAt: '' });
    this.#calls.set(call.number, call);
    try {
      const slot = await this.#takeSlot(call);
      const { address } = slot;
      const member = this.#getMember(address, call);
      const { stub } = member;
      if (![READY, TRANSIENT_FAILURE].includes(getState(stub))) {
        const waitMs = Math.min(CONNECT_MS, this.#leftMs(call), this.#validMs(call));
        await new Promise((resolve) => stub.waitForReady(Date.now() + waitMs, resolve));
      }
      call.avoid = [address];
      member.connectingSince = getState(stub) === READY ? undefined : (member.connectingSince ?? now());
      if (getState(stub) === TRANSIENT_FAILURE || now() > member.connectingSince + CONNECT_MS) avoid = [address];
      if (getState(stub) !== READY || call.slot !== slot || this.#validMs(call) < 0) {
        this.#connectFailure = `no connection to ${address} in time`;
        result = 'repeated';
        return { error: failure(status.UNAVAILABLE, this.#connectFailure), result };
      }
      this.#connectFailure = '';
      Object.assign(call, { runsAt: address, sentAt: now() });
      if (slot.wantsReceipt) this.#describe(call);
      // Otherwise only the answer shows that the member is done, so the timeout ends the call for its caller alone.
      const deadline = slot.mayCancel ? Date.now() + this.#leftMs(call) : Infinity;
      const timer = slot.mayCancel ? undefined : setTimeout(() => this.#leave(call), this.#leftMs(call));
      const [got, answer] = await new Promise((resolve) => send(stub, deadline, (...both) => resolve(both)));
      clearTimeout(timer);
      const error = got && call.overrun ? failure(status.DEADLINE_EXCEEDED, call.overrun) : got;
      end = got && call.overrun ? 'ABANDONED' : nameEnd(error, stub, slot);
      result = error && shouldRepeat(error, end) ? 'repeated' : nameResult(error, end, call);
      call.workedMs += now() - call.sentAt;
      call.sent += 1;
      if (result === 'expired_running') this.#dropMember(address);
      return { error, answer, result };
    } finally {
      result ||= this.#leftMs(call) <= 0 ? 'expired_waiting' : 'cancelled';
      this.#calls.delete(call.number);
      this.#write({ call: call.number, end, avoid, result });
      if (result !== 'repeated' && !this.#link?.hasAnswered && this.#unheard.length < MAX_UNHEARD) {
        this.#unheard.push({ result, waitedMs: Math.floor(now() - call.beganAt), workedMs: Math.floor(call.workedMs) });
      }
      if (this.#isClosed && !this.#calls.size) this.close();
    }
  }

  #leave(call) {
    call.isLeft = true;
    this.#describe(call);
    call.leave({ error: failure(status.DEADLINE_EXCEEDED, 'Deadline exceeded') });
  }

  async #takeSlot(call) {
    this.#describe(call);
    if (!this.#link) this.#followFirstBalancer(false);
    for (;;) {
      if (this.#isClosed) throw failure(status.CANCELLED, 'the pool is closed');
      if (this.#leftMs(call) <= 0) {
        const reason = this.#trouble || this.#link?.obstacle || call.reason || this.#connectFailure || 'no member was free';
        throw failure(status.DEADLINE_EXCEEDED, `no slot: ${reason}`);
      }
      if (call.slot?.refusal) {
        const code = call.slot.refusal === this.#link?.obstacle ? status.UNAVAILABLE : status.RESOURCE_EXHAUSTED;
        throw failure(code, `no slot: ${call.slot.refusal}`);
      }
      if (call.slot && this.#validMs(call) > 0) return call.slot;
      // The slot has lapsed.
      if (call.slot) this.#describe(call);
      call.slot = null;
      const timer = setTimeout(() => call.wake(), this.#leftMs(call));
      await new Promise((resolve) => (call.wake = resolve));
      clearTimeout(timer);
    }
  }

  #getMember(address, call) {
    if (!this.#members.has(address)) this.#members.set(address, { stub: this.#connectMember(address), usedUntil: 0 });
    const member = this.#members.get(address);
    member.usedUntil = Math.max(member.usedUntil, call.beganAt + call.timeoutMs);
    return member;
  }

  // Its running calls go on. The next one is sent only when a new connection has shown that the path works.
  #dropMember(address) {
    this.#members.get(address)?.stub.close();
    this.#members.delete(address);
  }

  // Ends a connection to a lost host, with its calls. Servers would punish gRPC's own pings. TCP's keepalive does it
  // unless something has been sent since, so a connection with calls is also checked by another.
  #onSocket = ({ socket }) =>
    socket.once('connect', () => {
      const { remoteAddress: host, remotePort: port } = socket;
      const isThere = (address) => address.endsWith(`:${port}`);
      if (![...this.#members.keys()].some(isThere)) return;
      socket.setKeepAlive(true, KEEPALIVE_MS);
      const timer = setInterval(async () => {
        const hasCalls = [...this.#calls.values()].some((call) => isThere(call.runsAt));
        if (hasCalls && !(await isAnswering(host, port))) socket.destroy();
      }, PROBE_MS).unref();
      socket.once('close', () => clearInterval(timer));
    });

  #validMs(call) {
    return call.beganAt + (call.slot.useByMs || Infinity) - now();
  }

  #leftMs(call) {
    return call.beganAt + call.timeoutMs - now();
  }

  #describe(call) {
    const { number, requestId, method, size, timeoutMs, beganAt, sentAt, workedMs, avoid, runsAt, isBackground } = call;
    const workedNow = workedMs + (runsAt ? now() - sentAt : 0);
    const times = { waitedMs: Math.floor(now() - beganAt), workedMs: Math.floor(workedNow) };
    const state = { place: beganAt, avoid, runsAt, isBackground, isLeft: call.isLeft, leftMs: call.isLeft ? timeoutMs : 0 };
    this.#write({ call: number, requestId, method, size, timeoutMs, tries: call.sent, ...times, ...state });
  }

  #write(request) {
    if (!this.#link) return;
    this.#link.unsentTicks = 0;
    this.#link.stream.write(request);
  }

  #tick() {
    const link = this.#link;
    if (link && ++link.quietTicks > PING_TICKS + SILENT_TICKS) this.#loseBalancer(link, 'it does not answer');
    // A ping, if the stream has been quiet in either direction.
    else if (link && (++link.unsentTicks >= PING_TICKS || link.quietTicks === PING_TICKS)) this.#write({});
    if (link?.isCutOff || this.#balancers.some((each) => this.#isPassedOver(each))) this.#survey();
    if (this.#calls.size) this.#followFirstBalancer(true);
    for (const [address, { usedUntil }] of this.#members) {
      if (now() > usedUntil + IDLE_MS) this.#dropMember(address);
    }
  }

  // Asks what each balancer offers.
  #survey() {
    if (now() < this.#surveyedAt + SURVEY_MS || this.#balancers.length === 1) return;
    this.#surveyedAt = now();
    const deadline = Date.now() + SURVEY_MS;
    for (const balancer of this.#balancers) {
      balancer.stub.PollService({ serviceName: this.#service }, { deadline }, (_, offer) => (balancer.offer = offer));
    }
  }

  #isPassedOver({ offer }) {
    return offer?.isCutOff && this.#balancers.some((each) => each.offer?.members.length > offer.members.length);
  }

  // Opens a stream to the first balancer that has not failed, or is back. One that is cut off comes last.
  #followFirstBalancer(isResumed) {
    const isReady = (each) => getState(each.stub) === READY;
    const current = this.#link?.balancer;
    const isUsable = (each) => each === current || !each.retryAt || (isReady(each) && now() > each.retryAt);
    const usable = this.#balancers.filter(isUsable);
    const balancer = usable.find((each) => !this.#isPassedOver(each)) ?? usable[0];
    if (!balancer || balancer === current) return;
    this.#leaveBalancer();
    const link = { balancer, stream: balancer.stub.TakeSlots(), quietTicks: PING_TICKS, hasAnswered: false };
    this.#link = link;
    link.stream.on('data', (response) => link === this.#link && this.#onResponse(link, response));
    link.stream.on('error', (error) => this.#loseBalancer(link, error.details));
    link.stream.on('end', () => this.#loseBalancer(link, 'it has ended the stream'));
    this.#write({ serviceName: this.#service, clientName: CLIENT_NAME, sendsReceipts: true, isResumed });
    // Those that run come first, so that their slots are not given away.
    for (const call of [...this.#calls.values()].sort((a, b) => !a.runsAt - !b.runsAt || a.beganAt - b.beganAt)) {
      this.#describe(call);
    }
    for (const request of this.#unheard) this.#write(request);
  }

  #onResponse(link, response) {
    Object.assign(link, { quietTicks: 0, hasAnswered: true });
    this.#trouble = '';
    this.#unheard = [];
    if (response.takesReceipts) {
      Object.assign(link, { isCutOff: response.isCutOff, obstacle: response.obstacle });
      // The first has the queue. The others would relay the stream to it.
      const rank = ({ address }) => [...response.queueBalancers, address].indexOf(address);
      this.#balancers.sort((a, b) => rank(a) - rank(b));
    }
    if (response.wantsPing) {
      // A slot has lapsed, perhaps because its call went into a dead path.
      for (const { runsAt } of this.#calls.values()) this.#dropMember(runsAt);
      this.#write({});
    }
    const call = this.#calls.get(response.call);
    if (call && response.overrun) call.overrun = response.overrun;
    else if (call && !call.runsAt) {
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
    this.#write({ isMoving: true });
    this.#link = null;
    // At once, that would overtake the message.
    setTimeout(() => link?.stream.cancel(), TICK_MS).unref();
    for (const call of this.#calls.values()) call.slot = null;
  }
}

module.exports = { Pool };
