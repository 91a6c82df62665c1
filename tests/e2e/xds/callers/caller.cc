// As caller.py: caller TARGET CREDENTIALS
#include <grpcpp/grpcpp.h>

#include <chrono>
#include <iostream>
#include <string>
#include <thread>

#include "load_reporting.grpc.pb.h"

int main(int argc, char** argv) {
  using Quaestor::LoadReporting::LoadReportingGrpc;
  auto credentials = grpc::InsecureChannelCredentials();
  if (argc != 3) return 2;
  if (std::string(argv[2]) != "plain") credentials = grpc::XdsCredentials(credentials);
  auto stub = LoadReportingGrpc::NewStub(grpc::CreateChannel(argv[1], credentials));
  Quaestor::LoadReporting::LoadReportRequest request;
  request.set_service_name("Worker");
  for (;;) {
    grpc::ClientContext context;
    context.set_deadline(std::chrono::system_clock::now() + std::chrono::seconds(10));
    Quaestor::LoadReporting::LoadReportResponse report;
    const grpc::Status status = stub->ReportLoad(&context, request, &report);
    if (status.ok()) {
      std::cout << report.timestamp_ticks() << std::endl;
    } else {
      std::cout << "ERROR " << status.error_code() << ' ' << status.error_message() << std::endl;
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(2));
  }
}
