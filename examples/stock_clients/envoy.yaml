# HTTP and JSON on the outside, gRPC on the inside. The clusters come from quaestor: `quaestor xds-bootstrap --envoy`.
static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 8080 } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: front
                route_config:
                  validate_clusters: false # they come later than this file
                  virtual_hosts:
                    - name: services
                      domains: ["*"]
                      routes:
                        - match: { prefix: /Greeter/ }
                          route:
                            cluster: Greeter # the name of the service
                            # A greeting may run twice. For other calls, leave `reset` and `unavailable` out.
                            retry_policy: { retry_on: "connect-failure,refused-stream,reset,unavailable", num_retries: 1 }
                http_filters:
                  - name: json
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.grpc_json_transcoder.v3.GrpcJsonTranscoder
                      proto_descriptor: greeter.pb
                      services: [Greeter]
                      auto_mapping: true # POST /Greeter/SayHello, without annotations in the protocol
                      convert_grpc_status: true # errors are JSON, too
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
