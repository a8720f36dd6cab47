package clitest

import (
	"fmt"
	"sync"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/control/swarmtest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hosts has what distinguishes the simulated hosts from each other.
type hosts struct {
	hostsMu sync.Mutex // guards traits
	traits  map[byte][]func(*modelv1.NodeDescription)
}

// Describe changes what node n reports about its host from now on. By default, a host has one CPU, 1 GiB and the address 192.0.2.n.
func (s *Swarm) Describe(n byte, change func(*modelv1.NodeDescription)) {
	s.hostsMu.Lock()
	if s.traits == nil {
		s.traits = map[byte][]func(*modelv1.NodeDescription){}
	}
	s.traits[n] = append(s.traits[n], change)
	s.hostsMu.Unlock()
	s.Do(s.observation(n, s.Snapshot().Node(swarmtest.Num(n)).GetStatus()))
}

// observation returns the operation that stores what the leader knows of node n.
func (s *Swarm) observation(n byte, status *modelv1.NodeStatus) *logv1.Operation {
	d := &modelv1.NodeDescription{
		Hostname: fmt.Sprintf("dev%02d", n), Address: fmt.Sprintf("192.0.2.%d", n), Os: "linux", Architecture: "x86_64",
		Version: "v0.5.0", FeatureLevel: featurelevel.Seventh, Runtime: "containerd 2.3.7, runc 1.5.2", WireguardKey: []byte{n},
		Resources: &modelv1.Resources{NanoCpus: 1e9, MemoryBytes: 1 << 30}, Volumes: s.volumeIDs(n), Trusts: s.trustedRoots(),
	}
	if s.cfg.Previous {
		d.Version, d.FeatureLevel = "v0.4.0", featurelevel.Floor
	}
	s.hostsMu.Lock()
	defer s.hostsMu.Unlock()
	for _, change := range s.traits[n] {
		change(d)
	}
	return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: swarmtest.Num(n).Bytes(), Status: status, Description: d}}}
}

// PowerOn makes node n Ready.
func (s *Swarm) PowerOn(n byte) {
	s.Do(s.observation(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}))
}

// Silence lets node n stop its heartbeats. It does not become Down.
func (s *Swarm) Silence(n byte) {
	s.Do(s.observation(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: time.Now().UnixNano()}))
}

// PowerOff returns when node n is Down. It needs virtual time.
func (s *Swarm) PowerOff(n byte) {
	since := time.Now().UnixNano()
	s.Silence(n)
	time.Sleep(10 * time.Second)
	s.Do(s.observation(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: since}))
	synctest.Wait()
}
