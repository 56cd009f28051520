# Example for Envoy with certificates from `holdfast agent`, whose configuration is in agent.hcl. It accepts only clients with the
# SPIFFE ID spiffe://example.com/web and forwards their connections to port 8080.
node: { id: app, cluster: app }
static_resources:
  listeners:
    - name: mesh
      address: { socket_address: { address: 0.0.0.0, port_value: 8443 } }
      filter_chains:
        - transport_socket:
            name: envoy.transport_sockets.tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              require_client_certificate: true
              common_tls_context:
                tls_certificate_sds_secret_configs:
                  - name: spiffe://example.com/app
                    sds_config: &agent
                      resource_api_version: V3
                      api_config_source:
                        api_type: GRPC
                        transport_api_version: V3
                        grpc_services: [{ envoy_grpc: { cluster_name: agent } }]
                combined_validation_context:
                  # Without this, every certificate from the trusted CAs is accepted.
                  default_validation_context:
                    match_typed_subject_alt_names: [{ san_type: URI, matcher: { exact: "spiffe://example.com/web" } }]
                  validation_context_sds_secret_config: { name: "spiffe://example.com", sds_config: *agent }
          filters:
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: mesh
                cluster: app
  clusters:
    - name: agent
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      load_assignment:
        cluster_name: agent
        endpoints: [{ lb_endpoints: [{ endpoint: { address: { pipe: { path: /run/holdfast-envoy.sock } } } }] }]
    - name: app
      load_assignment:
        cluster_name: app
        endpoints: [{ lb_endpoints: [{ endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 8080 } } } }] }]
