package store

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The kinds of objects.
const (
	KindCluster  = logv1.Kind_KIND_CLUSTER
	KindNode     = logv1.Kind_KIND_NODE
	KindMember   = logv1.Kind_KIND_MEMBER
	KindService  = logv1.Kind_KIND_SERVICE
	KindRevision = logv1.Kind_KIND_REVISION
	KindTask     = logv1.Kind_KIND_TASK
	KindClaim    = logv1.Kind_KIND_CLAIM
	KindUser     = logv1.Kind_KIND_USER
	KindToken    = logv1.Kind_KIND_TOKEN
	KindNetwork  = logv1.Kind_KIND_NETWORK
	KindSecret   = logv1.Kind_KIND_SECRET
	KindConfig   = logv1.Kind_KIND_CONFIG
	KindVolume   = logv1.Kind_KIND_VOLUME
	// KindNodeFailure exists from feature level 3.
	KindNodeFailure = logv1.Kind_KIND_NODE_FAILURE
	// KindTeam exists from feature level 4.
	KindTeam = logv1.Kind_KIND_TEAM
	// KindIssuer exists from feature level 4.
	KindIssuer = logv1.Kind_KIND_ISSUER
	// KindClusterVolume exists from feature level 5.
	KindClusterVolume = logv1.Kind_KIND_CLUSTER_VOLUME
	// KindDeployment exists from feature level 7.
	KindDeployment = logv1.Kind_KIND_DEPLOYMENT
	// KindNote is the kind of a Change that carries a Note.
	KindNote = logv1.Kind_KIND_NOTE
	// KindAudit is the kind of a Change that reports new audit records.
	KindAudit = logv1.Kind_KIND_AUDIT
)

// The kinds of claims. A claim stores the owner of a unique name or number. The store
// deletes it with its owner.
const (
	// ClaimServiceName is the name of a service; its owner is the service.
	ClaimServiceName = "service-name"
	// ClaimNodeName is the operator's name for a node; its owner is the node.
	ClaimNodeName = "node-name"
	// ClaimEnrolmentKey is the hex SHA-256 of the key a node enrolled with; its
	// owner is the node.
	ClaimEnrolmentKey = "enrolment-key"
	// ClaimUserName is the name of a user; its owner is the user.
	ClaimUserName = "user-name"
	// ClaimNetworkName is the name of a network; its owner is the network.
	ClaimNetworkName = "network-name"
	// ClaimSecretName and ClaimConfigName are the names of secrets and configs; their owner is
	// the secret or config.
	ClaimSecretName = "secret-name"
	ClaimConfigName = "config-name"
	// ClaimRotation is the rotation of a secret or config. Its key is the id of the version that has
	// the name, and its owner is the next version.
	ClaimRotation = "rotation"
	// ClaimSubnet is a range of 256 addresses that a network uses completely or in part,
	// for example "10.0.1.0/24"; its owner is the network.
	ClaimSubnet = "subnet"
	// ClaimPort is a published port, with a key from PortKey or HostPortKey; its owner is the
	// service.
	ClaimPort = "port"
	// ClaimTeamStack is the name of a stack in lower case; its owner is a team.
	ClaimTeamStack = "team-stack"

	inUseSuffix = "-in-use"
)

// InUse returns the kind of the claims that mark an object of kind as in use. Such a
// claim has a key from InUseKey, and the user as its owner. While one exists, apply
// refuses to delete the object.
func InUse(kind logv1.Kind) string { return kindName(kind) + inUseSuffix }

// InUseKey returns the key of the claim that marks the object used as in use by user.
func InUseKey(used, user id.ID) string { return used.String() + "/" + user.String() }

// usedObject returns the object that an InUse claim marks.
func usedObject(c *modelv1.Claim) (id.ID, bool) {
	text, _, _ := strings.Cut(c.GetKey(), "/")
	x, err := id.Parse(text)
	return x, err == nil
}

// PortKey returns the key of the claim on a port of every node, for example "tcp/8080".
func PortKey(p *modelv1.PublishedPort) string {
	protocol := "tcp"
	if p.GetProtocol() == modelv1.PortProtocol_PORT_PROTOCOL_UDP {
		protocol = "udp"
	}
	return protocol + "/" + strconv.FormatUint(uint64(p.GetPublished()), 10)
}

// HostPortKey returns the key of the claim on a port of those nodes that have a task of the
// service. Several services can have such a claim on one port. It excludes only the claims of
// other services on the port of every node.
func HostPortKey(p *modelv1.PublishedPort, service id.ID) string {
	return PortKey(p) + "/" + service.String()
}

// MemberKey returns the key of a member in Expect, Delete and Change.
func MemberKey(raftID uint64) []byte { return binary.BigEndian.AppendUint64(nil, raftID) }

// RevisionKey returns the key of a revision in Expect, Delete and Change.
func RevisionKey(service id.ID, number uint64) []byte {
	return binary.BigEndian.AppendUint64(service.Bytes(), number)
}

// ClaimKey returns the key of a claim in Expect and Change.
func ClaimKey(kind, key string) []byte {
	return append(append([]byte(kind), 0), key...)
}

// parseRevisionKey parses a key from RevisionKey.
func parseRevisionKey(key []byte) (service []byte, number uint64, ok bool) {
	if len(key) != id.Size+8 {
		return nil, 0, false
	}
	return key[:id.Size], binary.BigEndian.Uint64(key[id.Size:]), true
}

// kindName returns kind as readable text, for example "service".
func kindName(kind logv1.Kind) string {
	if known(kind) {
		return kinds[kind].name
	}
	return strings.ToLower(strings.TrimPrefix(kind.String(), "KIND_"))
}

// keyName returns the key of an object of kind as readable text.
func keyName(kind logv1.Kind, key []byte) string {
	if known(kind) && kinds[kind].keyText != nil {
		if text := kinds[kind].keyText(key); text != "" {
			return text
		}
	}
	if x, err := id.FromBytes(key); err == nil && !x.IsZero() {
		return x.String()
	}
	return fmt.Sprintf("%x", key)
}

// ParseMemberKey parses a key from MemberKey.
func ParseMemberKey(key []byte) (raftID uint64, ok bool) {
	if len(key) != 8 {
		return 0, false
	}
	return binary.BigEndian.Uint64(key), true
}

// parseClaimKey parses a key from ClaimKey.
func parseClaimKey(key []byte) (kind, name string, ok bool) {
	return strings.Cut(string(key), "\x00")
}
