package node

import (
	"cmp"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/floatingspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a node as inspect prints it. The field names are Docker's. Fields are added
// but never removed.
type object struct {
	ID         string
	Version    version
	CreatedAt  *time.Time `json:",omitempty"`
	UpdatedAt  *time.Time `json:",omitempty"`
	Spec       spec
	Role       string
	RoleReason string `json:",omitempty"`
	// GoneAfter is the time for which the node can be down until the leader removes it.
	GoneAfter     time.Duration `json:",omitempty"`
	Description   description
	Status        nodeStatus
	ManagerStatus *managerState `json:",omitempty"`
	// Network is empty if the node runs no container of a network.
	Network network `json:",omitzero"`
}

type version struct{ Index uint64 }

type spec struct {
	Name         string `json:",omitempty"`
	Labels       map[string]string
	Role         string
	Availability string
}

type description struct {
	Hostname  string
	Platform  platform
	Resources resources
	Engine    engine
	TLSInfo   *tlsInfo  `json:",omitempty"`
	CSIInfo   []csiInfo `json:",omitempty"`
}

type platform struct{ Architecture, OS string }

type resources struct {
	NanoCPUs, MemoryBytes int64
	GenericResources      []formatter.GenericResource `json:",omitempty"`
	// Devices are the devices that the node offers to containers.
	Devices []string `json:",omitempty"`
}

type engine struct {
	EngineVersion string
	Runtime       string `json:",omitempty"`
	// UsernsFault is the reason why the node cannot run containers with user namespaces.
	UsernsFault string `json:",omitempty"`
	// SELinux is true on a host with SELinux, which does not confine the containers.
	SELinux bool `json:",omitempty"`
	// FIPS reports whether the daemon runs in FIPS 140-3 mode.
	FIPS   bool              `json:",omitempty"`
	Labels map[string]string `json:",omitempty"`
}

type tlsInfo struct{ TrustRoot, CertIssuerSubject, CertIssuerPublicKey string }

type nodeStatus struct {
	State     string
	Message   string     `json:",omitempty"`
	Addr      string     `json:",omitempty"`
	LostSince *time.Time `json:",omitempty"`
	// TwinAddr is the address of another machine that uses the node's identity. It is
	// empty if there is none.
	TwinAddr string `json:",omitempty"`
	// Conditions prevent new tasks on the node.
	Conditions []formatter.Condition `json:",omitempty"`
	// Faults has all that is wrong with the node, including its conditions.
	Faults []fault `json:",omitempty"`
	// Clock describes the node's clock skew. It is empty if the clock is correct.
	Clock string `json:",omitempty"`
	// FloatingAddresses are those that the node holds.
	FloatingAddresses []string `json:",omitempty"`
}

type managerState struct {
	Leader       bool `json:",omitempty"`
	Reachability string
	Addr         string
	Voter        bool
	// Witness is true if the node is the witness and not a manager.
	Witness bool `json:",omitempty"`
	// UnreachableSince is a time of the answering manager's clock.
	UnreachableSince *time.Time `json:",omitempty"`
}

func newObject(resp *controlv1.GetNodeResponse) object {
	n := resp.GetNode().GetNode()
	o := object{
		ID:        formatter.ID(n.GetId()),
		Version:   version{n.GetMeta().GetVersion()},
		CreatedAt: formatter.Time(n.GetMeta().GetCreatedAt()),
		UpdatedAt: formatter.Time(n.GetMeta().GetUpdatedAt()),
		Spec: spec{Name: n.GetSpec().GetName(), Labels: labels(n.GetSpec().GetLabels()),
			Role: role(n.GetSpec().GetRole()), Availability: availability(n)},
		Role:        role(n.GetRole()),
		RoleReason:  n.GetRoleReason(),
		GoneAfter:   time.Duration(n.GetGoneAfter()),
		Description: newDescription(n.GetDescription(), resp.GetRoots()),
		Status: nodeStatus{State: lower(formatter.NodeState(n)), Message: n.GetStatus().GetMessage(),
			Addr: address(n), FloatingAddresses: floatingspec.HeldBy(n), LostSince: formatter.Time(n.GetStatus().GetLostSince()),
			TwinAddr: n.GetStatus().GetTwinAddress(), Conditions: formatter.NodeConditions(n),
			Clock: formatter.Clock(n.GetStatus().GetClockAhead(), n.GetStatus().GetClockBy())},
	}
	if m := resp.GetNode().GetManager(); m != nil {
		o.ManagerStatus = &managerState{Leader: m.GetLeader(), Reachability: reachability(m), Addr: m.GetAddress(), Voter: m.GetVoter(), Witness: m.GetWitness(), UnreachableSince: formatter.Time(m.GetUnreachableSince())}
	}
	return o
}

func newDescription(d *modelv1.NodeDescription, roots [][]byte) description {
	return description{
		Hostname:  d.GetHostname(),
		Platform:  platform{Architecture: d.GetArchitecture(), OS: d.GetOs()},
		Resources: newResources(d),
		Engine:    engine{EngineVersion: d.GetVersion(), Runtime: d.GetRuntime(), UsernsFault: d.GetUsernsFault(), SELinux: d.GetSelinux(), Labels: d.GetEngineLabels(), FIPS: d.GetFips()},
		TLSInfo:   newTLSInfo(roots),
		CSIInfo:   newCSIInfo(d),
	}
}

func newResources(d *modelv1.NodeDescription) resources {
	r := d.GetResources()
	return resources{r.GetNanoCpus(), r.GetMemoryBytes(), formatter.GenericResources(r.GetGeneric()), d.GetDevices()}
}

// address returns the address that the node advertises, or else the address that managers
// see.
func address(n *modelv1.Node) string {
	return cmp.Or(n.GetDescription().GetAddress(), n.GetStatus().GetObservedAddress())
}

// labels never returns nil, because scripts index the object.
func labels(m map[string]string) map[string]string {
	if m == nil {
		return map[string]string{}
	}
	return m
}

func lower(s string) string { return string(s[0]|0x20) + s[1:] }
