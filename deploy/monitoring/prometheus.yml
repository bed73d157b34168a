# How Prometheus reads a Holdfast cluster. The nodes serve metrics on the same port as clients, and want a certificate
# of the cluster's authority: `holdfast cert monitor prometheus --dir /etc/holdfast/setup/authority` makes one for
# this purpose only. Copy that certificate, its key and ca.pem to this machine, and never the key of the authority.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - holdfast.rules.yml

scrape_configs:
  - job_name: holdfast-metad
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/holdfast/ca.pem
      cert_file: /etc/prometheus/holdfast/prometheus.pem
      key_file: /etc/prometheus/holdfast/prometheus.key
    static_configs:
      - targets: [meta1.example.net:9460, meta2.example.net:9460, meta3.example.net:9460]

  # Mounts with `--metrics 127.0.0.1:9567` answer only on their own machine: to a Prometheus there, or to an agent that
  # forwards the metrics.
  - job_name: holdfast-mount
    static_configs:
      - targets: [127.0.0.1:9567]

  # Gateways with `--metrics 127.0.0.1:9568`.
  - job_name: holdfast-gateway
    static_configs:
      - targets: [127.0.0.1:9568]
