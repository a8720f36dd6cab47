package clusterspec

// HostGateway can replace the address in an entry for /etc/hosts. The node then writes an address at which the container
// reaches its host.
const HostGateway = "host-gateway"
