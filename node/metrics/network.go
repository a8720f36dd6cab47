package metrics

import (
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/internal/meter"
)

var networkMetrics = []metric{
	values(prometheus.CounterValue, "network_interhost_bytes_total", "Bytes of containers to and from other hosts.", []string{"direction"}, ofTraffic(func(t network.Traffic) uint64 { return t.Bytes })),
	values(prometheus.CounterValue, "network_interhost_packets_total", "Packets of containers to and from other hosts.", []string{"direction"}, ofTraffic(func(t network.Traffic) uint64 { return t.Packets })),
	values(prometheus.CounterValue, "network_refused_packets_total", "Packets of containers that the router's rules dropped or refused.", []string{"reason"}, ofRouter(func(r *network.RouterStats, send emit) {
		for _, reason := range slices.Sorted(maps.Keys(r.Refused)) {
			send(float64(r.Refused[reason]), reason)
		}
	})),
	gauge("network_encrypted_links", "Hosts with which this node exchanges encrypted packets.", ofRouter(func(r *network.RouterStats, send emit) {
		send(float64(r.EncryptedLinks))
	})),
	gauge("network_encrypted_links_without_handshake", "Encrypted links without a handshake in the last 3 minutes.", ofRouter(func(r *network.RouterStats, send emit) {
		send(float64(r.SilentLinks))
	})),
	gauge("network_tracked_connections", "Connections of containers that the router of this node tracks.", ofRouter(func(r *network.RouterStats, send emit) {
		send(float64(r.Connections.Tracked))
	})),
	gauge("network_tracked_connections_limit", "Tracked connections from which the router drops new ones.", ofRouter(func(r *network.RouterStats, send emit) {
		send(float64(r.Connections.Limit))
	})),
	gauge("network_reachable_nodes", "Hosts with tasks of this node's services that answer.", func(f *Sample, send emit) {
		if f.Network != nil {
			send(float64(f.Network.ReachableNodes))
		}
	}),
	gauge("network_unreachable_nodes", "Hosts with tasks of this node's services that have stopped answering.", func(f *Sample, send emit) {
		if f.Network != nil {
			send(float64(f.Network.UnreachableNodes))
		}
	}),
	histogram("network_received_update_duration_seconds", "Time from the receipt of a change of the networks until the kernel uses it.", func(f *Sample) *meter.Histogram {
		if f.Network == nil {
			return nil
		}
		return &f.Network.Updates
	}),
	histogram("network_committed_update_duration_seconds", "Time from a change of the networks on the managers until the kernel uses it.", func(f *Sample) *meter.Histogram {
		if f.Network == nil {
			return nil
		}
		return &f.Network.CommittedUpdates
	}),
	counter("network_update_failures_total", "Failed updates of the container network.", func(f *Sample, send emit) {
		if f.Network != nil {
			send(float64(f.Network.UpdatesFailed))
		}
	}),
}

func ofRouter(read func(*network.RouterStats, emit)) func(*Sample, emit) {
	return func(s *Sample, send emit) {
		if s.Network != nil && s.Network.Router != nil {
			read(s.Network.Router, send)
		}
	}
}

func ofTraffic(read func(network.Traffic) uint64) func(*Sample, emit) {
	return ofRouter(func(r *network.RouterStats, send emit) {
		send(float64(read(r.Received)), "received")
		send(float64(read(r.Sent)), "sent")
	})
}
