// Package clusterspec contains the defaults and limits of the cluster's settings that
// clients, managers and agents share.
package clusterspec

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These defaults apply if a setting is 0. An agent uses them until a manager sends the
// settings. Managers derive stored values from DefaultLease, DefaultExclusiveGrace and RestartLease when they
// apply a log entry, so another value must wait for a higher feature level.
const (
	DefaultHeartbeat      = 2 * time.Second
	DefaultLease          = 10 * time.Second
	DefaultExclusiveGrace = 5 * time.Second
)

// RestartLease is the lease of a node whose daemon has announced a restart, if that of the cluster is shorter.
const RestartLease = time.Minute

// CloneWait is how long a machine must be silent until its known clone takes its place. It is longer than a restart of a host.
const CloneWait = 5 * time.Minute

// These are the minimum values of settings. Managers and ctl refuse smaller ones.
const (
	MinHeartbeat = 100 * time.Millisecond
	MinLease     = 3 // heartbeats
	// MinDeadManagerRemoval is longer than a restart of the daemon takes.
	MinDeadManagerRemoval = time.Minute
	// MinExclusiveGrace lets a program end by itself.
	MinExclusiveGrace = 100 * time.Millisecond
)

// MaxExclusiveGrace limits the time for which a slot of an exclusive service can be without a task.
const MaxExclusiveGrace = time.Hour

// LeaseHeartbeats is the length of the lease, in heartbeats, that clients set with a new heartbeat interval.
const LeaseHeartbeats = 5

// Heartbeat returns the time between two heartbeats of a node.
func Heartbeat(s *modelv1.ClusterSpec) time.Duration {
	return cmp.Or(time.Duration(s.GetHeartbeatPeriod()), DefaultHeartbeat)
}

// Lease returns the time for which a node counts as alive after a heartbeat.
func Lease(s *modelv1.ClusterSpec) time.Duration {
	return cmp.Or(time.Duration(s.GetLease()), DefaultLease)
}

// ExclusiveGrace returns the time between the stop signal and the kill for the containers of exclusive services
// when the lease of their node ends.
func ExclusiveGrace(s *modelv1.ClusterSpec) time.Duration {
	return cmp.Or(time.Duration(s.GetExclusiveGrace()), DefaultExclusiveGrace)
}

// These are the values of the setting for the network of a new service that names none.
const (
	HostNetwork     = "host"
	IsolatedNetwork = "isolated"
)

// A network with the option MetadataOption and the value MetadataAllowed gives its containers access to the metadata
// service of the cloud provider.
const (
	MetadataOption  = "metadata"
	MetadataAllowed = "allow"
)

// In a network with the option TeamsOption and the value TeamsConnected, the containers of different teams reach each other.
const (
	TeamsOption    = "teams"
	TeamsConnected = "connect"
)

// EncryptedOption is the option of a network by which users of Docker ask for encryption. Here that is a setting of the swarm.
const EncryptedOption = "encrypted"

// AsksForEncryption reports whether a network has the option EncryptedOption, without a value or with a true one.
func AsksForEncryption(s *modelv1.NetworkSpec) bool {
	value, has := s.GetOptions()[EncryptedOption]
	wanted, _ := strconv.ParseBool(cmp.Or(strings.TrimSpace(value), "true")) // false for an invalid value
	return has && wanted
}

// AllowsMetadata reports whether a network has the option MetadataOption.
func AllowsMetadata(s *modelv1.NetworkSpec) bool {
	return s.GetOptions()[MetadataOption] == MetadataAllowed
}

// ConnectsTeams reports whether a network has the option TeamsOption.
func ConnectsTeams(s *modelv1.NetworkSpec) bool { return s.GetOptions()[TeamsOption] == TeamsConnected }

// DefaultNetwork returns HostNetwork or IsolatedNetwork.
func DefaultNetwork(s *modelv1.ClusterSpec) string {
	if s.GetNetworks().GetDefaultNetwork() == modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED {
		return IsolatedNetwork
	}
	return HostNetwork
}

// LatestDefaults is the newest version of the defaults of containers (see defaultSets in agent/containerd). A new swarm
// begins with it.
const LatestDefaults uint32 = 3

// ContainerDefaults returns the version of the defaults that new services get from feature level 2.
func ContainerDefaults(s *modelv1.ClusterSpec) uint32 { return max(1, s.GetContainerDefaults()) }

// AllowsNewPrivileges reports whether a version of the defaults lets programs gain privileges from setuid, setgid and file
// capabilities. With the other versions, ContainerSpec.no_new_privileges has no effect on containers.
func AllowsNewPrivileges(defaults uint32) bool { return defaults >= 2 }

// AddressPools returns the ranges from which networks get their subnets.
func AddressPools(s *modelv1.NetworkSettings) []string {
	if len(s.GetAddressPools()) > 0 {
		return s.GetAddressPools()
	}
	return []string{"10.0.0.0/8"}
}

// DataPathPort returns the UDP port for the packets of networks between hosts.
func DataPathPort(s *modelv1.NetworkSettings) uint32 {
	port := uint32(51820) // of WireGuard
	if s.GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		port = 4789 // of VXLAN
	}
	return cmp.Or(s.GetDataPathPort(), port)
}

// Managers choose from these ports if a request leaves the published port open. They are those of Docker Swarm.
const (
	FirstChosenPort = 30000
	LastChosenPort  = 32767
)

// MaxSpelling is the most bytes in Service.docker_spelling. Managers refuse a request with more.
const MaxSpelling = 16 << 10

// IPv6DataPathMTU returns the smallest data path MTU with which containers have IPv6: 1280 bytes and the headers between hosts.
func IPv6DataPathMTU(s *modelv1.NetworkSettings) uint32 {
	if s.GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		return 1330
	}
	return 1410
}

// PreventsIPv6 reports whether the data path MTU of the settings is too small for IPv6.
func PreventsIPv6(s *modelv1.NetworkSettings) bool {
	return s.GetDataPathMtu() != 0 && s.GetDataPathMtu() < IPv6DataPathMTU(s)
}
