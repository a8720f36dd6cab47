// Package address tests floating addresses and the guide "Reach the swarm at one address", on lab hosts with real containers.
//
// It needs the build tag lab. It asserts no times; the benchmark "outage" measures them.
package address
