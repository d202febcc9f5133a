# Sample settings for quorate.service. Install this file as /etc/quorate/quorate.yaml, and replace the addresses.
# docs/reference/settings.md lists all settings. Relative paths are relative to this file.

# The unit allows the node to write only here.
data: /var/lib/quorate

# This machine's address. The node also listens on ports 7650 (other nodes) and 7700 (HTTP).
grpc: 10.0.0.1:7600
# For standalone Redis clients, Redis Cluster clients and Sentinel clients.
resp: 10.0.0.1:7379 10.0.0.1:7479,routing=moved 10.0.0.1:7529,routing=sentinel
# The other machines.
join: [10.0.0.2:7600, 10.0.0.3:7600]
# One process for each CPU core. Each process also has its own ports, starting at 17600.
processes: auto
# label: zone=a

tls:
  cert: node.crt
  key: node.key
  ca: ca.crt
auth:
  # This is used only when the cluster is created.
  adminPasswordFile: admin.password
