// As caller.py: caller.js TARGET CREDENTIALS [SERVICE]
const path = require('path');
const grpc = require('@grpc/grpc-js');
const { loadSync } = require('@grpc/proto-loader');
const xds = require('@grpc/grpc-js-xds');

const USERS = 24;

const [target, credentials, service] = process.argv.slice(2);
const protocol = loadSync(path.join(__dirname, '../../../../protos/load_reporting.proto'), { defaults: true });
const { LoadReportingGrpc } = grpc.loadPackageDefinition(protocol).Quaestor.LoadReporting;

xds.register();
const plain = grpc.credentials.createInsecure();
const client = new LoadReportingGrpc(target, credentials === 'plain' ? plain : new xds.XdsChannelCredentials(plain));

const { path: reportLoad, requestSerialize, responseDeserialize } = LoadReportingGrpc.service.ReportLoad;
const method = [service ? '/Worker/Call' : reportLoad, requestSerialize, responseDeserialize];

function call(number) {
  const metadata = new grpc.Metadata();
  metadata.set('service', service ?? '');
  if (number % 2) metadata.set('user', String(Math.floor(number / 2) % USERS));
  const options = { deadline: Date.now() + 10000 };
  client.makeUnaryRequest(...method, { serviceName: 'Worker' }, metadata, options, (error, report) => {
    console.log(error ? `ERROR ${grpc.status[error.code]} ${error.details}` : report.timestampTicks.toString());
    setTimeout(call, service ? 5 : 2, number + 1);
  });
}

call(0);
