// Package nodefaulttest has a node for each row of package nodefault. The test of each view shows all of them, so that no view
// can leave out a row.
package nodefaulttest

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/sickness"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FeatureLevel is the lowest level of a swarm in which all examples have their faults.
const FeatureLevel = featurelevel.Floor + 1

// Name is the host name of the examples.
const Name = "faulty"

// An edit gives a healthy worker a fault.
type edit func(v *controlv1.NodeView, now time.Time)

var examples = map[nodefault.Code]edit{
	nodefault.AwaitsApproval:     func(v *controlv1.NodeView, _ time.Time) { v.Node.Membership = modelv1.Membership_MEMBERSHIP_PENDING },
	nodefault.CertificateRevoked: func(v *controlv1.NodeView, _ time.Time) { v.Node.Revoked = 1 },
	nodefault.CertificateExpired: certificateOfAge(102 * time.Hour),
	nodefault.CertificateLate:    certificateOfAge(81 * time.Hour),
	nodefault.Cloned: func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Status.TwinBoot, v.Node.Status.TwinAddress = []byte("other"), "192.0.2.9"
	},

	nodefault.Down:           lost(modelv1.NodeState_NODE_STATE_DOWN, 3*time.Minute),
	nodefault.NoContact:      lost(modelv1.NodeState_NODE_STATE_UNKNOWN, 2*time.Minute),
	nodefault.NeverConnected: func(v *controlv1.NodeView, _ time.Time) { v.Node.Status.State = modelv1.NodeState_NODE_STATE_UNKNOWN },
	nodefault.ShuttingDown:   func(v *controlv1.NodeView, _ time.Time) { v.Node.Status.Farewell = modelv1.Farewell_FAREWELL_HOST_DOWN },
	nodefault.ManagerUnreachable: func(v *controlv1.NodeView, now time.Time) {
		m := promote(v)
		m.Reachability, m.UnreachableSince = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE, now.Add(-time.Minute).UnixNano()
	},

	nodefault.TasksUnresponsive: func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Status.UnresponsiveTasks = []*modelv1.UnresponsiveTask{{Task: id.ID{0: 7}.Bytes(), Cause: sickness.Shim}}
	},
	nodefault.UnknownCondition: condition(99),

	nodefault.NetworkUnavailable: func(v *controlv1.NodeView, _ time.Time) { v.Node.Description.NetworkFault = "the kernel has no VXLAN" },
	nodefault.Unreachable: func(v *controlv1.NodeView, now time.Time) {
		v.Node.Status.DataPathFault = &modelv1.DataPathFault{Unreachable: true, Since: now.UnixNano()}
	},
	nodefault.PeerUnreachable: func(v *controlv1.NodeView, now time.Time) {
		peer := &modelv1.DataPathFault_Peer{Node: id.ID{0: 0xfa, 15: 2}.Bytes(), Hostname: "peer"}
		v.Node.Status.DataPathFault = &modelv1.DataPathFault{LostPeers: []*modelv1.DataPathFault_Peer{peer}, Since: now.UnixNano()}
	},

	nodefault.HostCheckFailed: hostProblem(hostreport.Fapolicyd, true),
	nodefault.NoMemoryLimits:  hostProblem(hostreport.MemoryLimits, false),
	nodefault.PortsClosed:     hostProblem(hostreport.PublishedPorts, false),
	nodefault.HostLimited:     hostProblem(hostreport.FIPS, false),

	nodefault.PromotionFailed: func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Spec.Role, v.Node.Description.PromotionFault = modelv1.Role_ROLE_MANAGER, "address already in use"
	},
	nodefault.UnlockKeyNotSaved: func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Description.UnlockKeySave = &modelv1.UnlockKeySave{Number: 2, Fault: "the save command has failed: exit status 1"}
	},
	nodefault.StateDiffers:    func(v *controlv1.NodeView, now time.Time) { promote(v).StateDiffersSince = now.UnixNano() },
	nodefault.JoiningManagers: func(v *controlv1.NodeView, _ time.Time) { v.Node.Spec.Role = modelv1.Role_ROLE_MANAGER },

	nodefault.LogDiskHung:    logDisk(modelv1.LogDiskFault_CAUSE_HUNG),
	nodefault.LogDiskFull:    logDisk(modelv1.LogDiskFault_CAUSE_FULL),
	nodefault.LogDiskFailing: logDisk(modelv1.LogDiskFault_CAUSE_FAILING),

	nodefault.WrongClock:   func(v *controlv1.NodeView, _ time.Time) { v.Node.Status.ClockAhead = -int64(time.Hour) },
	nodefault.OlderVersion: func(v *controlv1.NodeView, _ time.Time) { v.Node.Description.FeatureLevel = featurelevel.Floor },
	nodefault.HostRenamed: func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Description.Rename = &modelv1.HostRename{Hostname: "renamed", Services: []string{"db"}}
	},
	nodefault.VersionTooOld: func(v *controlv1.NodeView, now time.Time) {
		v.Node.Description.FeatureLevel = featurelevel.Floor - 1
		v.Node.Status.State, v.Node.Status.LostSince = modelv1.NodeState_NODE_STATE_UNKNOWN, now.Add(-time.Minute).UnixNano()
	},
}

func hostProblem(check string, broken bool) edit {
	return func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Description.HostProblems = []*modelv1.HostProblem{{Check: check, Broken: broken, Message: "the host lacks something"}}
	}
}

func logDisk(cause modelv1.LogDiskFault_Cause) edit {
	return func(v *controlv1.NodeView, now time.Time) {
		v.Node.Status.LogDiskFault = &modelv1.LogDiskFault{Cause: cause, Directory: "/var/log/skep", Since: now.Add(-time.Minute).UnixNano()}
	}
}

// Healthy returns a worker without a fault.
func Healthy(now time.Time) *controlv1.NodeView {
	v := &controlv1.NodeView{Node: &modelv1.Node{
		Id: id.ID{0: 0xfa, 15: 1}.Bytes(), Role: modelv1.Role_ROLE_WORKER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
		Spec:        &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
		Description: &modelv1.NodeDescription{Hostname: Name, Version: "v1.0.0", FeatureLevel: FeatureLevel},
		Status:      &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
	}}
	certificateOfAge(time.Hour)(v, now)
	return v
}

// Example returns a node that has the fault of the row at the time now, and that fault.
func Example(tb testing.TB, row *nodefault.Row, now time.Time) (*controlv1.NodeView, nodefault.Fault) {
	tb.Helper()
	v := Healthy(now)
	if give := examples[row.Code]; give != nil {
		give(v, now)
	} else if row.Stored != 0 {
		condition(row.Stored)(v, now)
	}
	faults := nodefault.Of(nodefault.Input{Node: v.GetNode(), Manager: v.GetManager(), Swarm: nodefault.Swarm{Clock: now, FeatureLevel: FeatureLevel}})
	if len(faults) != 1 || faults[0].Row != row {
		tb.Fatalf("the example for %s has the faults %+v, want only that one; see the examples of package nodefaulttest", row.Code, faults)
	}
	return v, faults[0]
}

// certificateOfAge gives a node a certificate that is valid for 100 hours.
func certificateOfAge(age time.Duration) edit {
	return func(v *controlv1.NodeView, now time.Time) {
		issued := now.Add(-age)
		v.Node.Current = &modelv1.Certificate{Generation: 1, Role: v.GetNode().GetRole(), IssuedAt: issued.UnixNano(), NotAfter: issued.Add(100 * time.Hour).UnixNano()}
	}
}

func lost(state modelv1.NodeState, ago time.Duration) edit {
	return func(v *controlv1.NodeView, now time.Time) {
		v.Node.Status.State, v.Node.Status.LostSince = state, now.Add(-ago).UnixNano()
	}
}

func condition(kind modelv1.NodeConditionType) edit {
	return func(v *controlv1.NodeView, _ time.Time) {
		v.Node.Status.Conditions = []*modelv1.NodeCondition{{Type: kind}}
	}
}

func promote(v *controlv1.NodeView) *controlv1.ManagerStatus {
	v.Node.Role, v.Node.Spec.Role = modelv1.Role_ROLE_MANAGER, modelv1.Role_ROLE_MANAGER
	v.Manager = &controlv1.ManagerStatus{RaftId: 99, Address: "192.0.2.99:2377", Voter: true, Reachability: controlv1.ManagerStatus_REACHABILITY_REACHABLE}
	return v.GetManager()
}
