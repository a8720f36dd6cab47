package backup

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	backupv1 "github.com/skep-project/skep/proto/skep/backup/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Preview describes the cluster in a backup for the user.
type Preview struct {
	Manifest *backupv1.Manifest
	// Name is the name of the cluster.
	Name     string
	Nodes    []NodeView
	Services []ServiceView
	// WorkerToken and ManagerToken say whether the default join tokens exist.
	WorkerToken, ManagerToken bool
	// RootNotAfter is the time at which the root certificate expires, zero if it is
	// unreadable.
	RootNotAfter time.Time
}

// A NodeView is one node of a backup.
type NodeView struct {
	ID       []byte
	Hostname string
	// Manager is the address of the manager, empty for a worker.
	Manager      string
	Availability modelv1.Availability
	// Tasks is the number of tasks that should run on the node.
	Tasks int
}

// A ServiceView is one service of a backup.
type ServiceView struct {
	ID   []byte
	Name string
	Spec *modelv1.ServiceSpec
	// Replicas is the desired number of tasks. It is 0 for a global service or job, which has
	// one task per node.
	Replicas uint64
	Image    string
	// Running is the number of tasks that ran at the time of the backup.
	Running int
}

// Preview returns a description of the cluster in the backup.
func (im *Image) Preview() Preview {
	snap := im.Store.Snapshot()
	c := snap.Cluster()
	p := Preview{
		Manifest: im.Manifest, Name: c.GetSpec().GetName(),
		WorkerToken: len(c.GetWorkerToken()) > 0, ManagerToken: len(c.GetManagerToken()) > 0,
	}
	if ders := c.GetRoot().GetCertificates(); len(ders) > 0 {
		if root, err := x509.ParseCertificate(ders[0]); err == nil {
			p.RootNotAfter = root.NotAfter
		}
	}
	onNode, running := make(map[string]int), make(map[string]int)
	for t := range snap.Tasks() {
		if t.Desired == modelv1.TaskState_TASK_STATE_RUNNING && !t.Terminal() {
			onNode[string(t.Node.Bytes())]++
			if t.Observed == modelv1.TaskState_TASK_STATE_RUNNING {
				running[string(t.Service.Bytes())]++
			}
		}
	}
	for n := range snap.Nodes() {
		m := snap.MemberByNode(id.Of(n.GetId()))
		if store.IsWitness(m) {
			m = nil
		}
		p.Nodes = append(p.Nodes, NodeView{
			ID: n.GetId(), Hostname: n.GetDescription().GetHostname(), Manager: m.GetAddress(),
			Availability: n.GetSpec().GetAvailability(), Tasks: onNode[string(n.GetId())],
		})
	}
	slices.SortFunc(p.Nodes, func(a, b NodeView) int {
		return cmp.Or(strings.Compare(a.Hostname, b.Hostname), bytes.Compare(a.ID, b.ID))
	})
	for svc := range snap.Services() {
		p.Services = append(p.Services, ServiceView{
			ID: svc.GetId(), Name: svc.GetSpec().GetName(), Spec: svc.GetSpec(),
			Replicas: max(svc.GetSpec().GetReplicated().GetReplicas(), svc.GetSpec().GetReplicatedJob().GetCompletions()),
			Image:    snap.Revision(id.Of(svc.GetId()), max(svc.GetCurrent(), svc.GetTarget())).GetTemplate().GetContainer().GetImage(), Running: running[string(svc.GetId())],
		})
	}
	slices.SortFunc(p.Services, func(a, b ServiceView) int { return strings.Compare(a.Name, b.Name) })
	return p
}

// Managers returns the number of managers in the backup. The witness is a member of the raft group, but no manager.
func (im *Image) Managers() (count uint64) {
	for m := range im.Store.Snapshot().Members() {
		if !store.IsWitness(m) {
			count++
		}
	}
	return count
}
