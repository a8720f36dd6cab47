//go:build lab

package sick

import (
	"os"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

const (
	// withdrawLimit is the time after which a program that has ended gets no new connections.
	withdrawLimit = 5 * time.Second
	// replaceLimit is the time after which its replacement runs on another host.
	replaceLimit = 90 * time.Second
	// rebootLimit is that time after a new boot. It is shorter than the minute after which tasks count as stuck.
	rebootLimit = 45 * time.Second
	// gapLimit is the longest outage of a single replica whose stop hangs.
	gapLimit = 30 * time.Second
)

// The conditions of nodes in "ctl node ls".
const (
	diskUnresponsive   = "disk unresponsive"
	tasksUnresponsive  = "tasks unresponsive"
	runtimeUnavailable = "runtime unavailable"
)

func TestASickHostIsNoWorseThanADeadOne(t *testing.T) {
	testenv.Long(t)
	healthCheck := cluster.WebHealthCheck()
	var all sync.WaitGroup // the cases mostly wait, and t.Parallel would run only one for each CPU
	for _, tt := range []struct {
		name string
		setup
		run func(*swarm)
	}{
		{"a dead replica on a frozen worker is replaced", setup{replicas: 3, flags: healthCheck}, deadOnFrozenDisk},
		{"a dead replica on a frozen leader is replaced", setup{replicas: 3, leader: true}, deadOnFrozenDisk},
		{"a dead replica on a frozen follower is replaced", setup{replicas: 3, follower: true}, deadOnFrozenDisk},
		{"a single replica serves until it is replaced", setup{replicas: 1, flags: healthCheck}, servingOnFrozenDisk},
		{"a single replica serves during a drain", setup{replicas: 1, flags: healthCheck}, drainOfFrozenDisk},
		{"a drain before the fault is known has a short gap", setup{replicas: 1}, earlyDrain},
		{"a task with a cache is replaced only after its end", setup{replicas: 1, flags: "--mount source=data,target=/srv,volume-opt=pin=false"}, keptUntilDead},
		{"an exclusive task is replaced only after its end", setup{replicas: 1, flags: "--exclusive"}, keptUntilDead},
		{"a dead replica with a stopped shim is replaced", setup{replicas: 3}, deadWithStoppedShim},
		{"a restarted daemon finds a stopped shim", setup{replicas: 3, flags: healthCheck}, restartWithStoppedShim},
		{"the task of a damaged containerd is replaced at once", setup{replicas: 1}, damagedContainerd},
		{"a task without another node runs after the repair", setup{replicas: 1, flags: "--constraint node.hostname==w1"}, damagedOnlyNode},
	} {
		all.Go(func() {
			t.Run(tt.name, func(t *testing.T) {
				s := newSwarm(t, tt.setup)
				tt.run(s)
				s.recovers()
			})
		})
	}
	all.Wait()
}

func deadOnFrozenDisk(s *swarm) {
	s.must(s.sick.StallDisk(), s.program.Kill())
	killed := time.Now()
	checkRequests := s.sendRequests(withdrawLimit)
	s.replaced(killed, replaceLimit)
	s.reported(killed, diskUnresponsive, "disk")
	checkRequests()
	s.must(s.sick.ReleaseDisk())
}

func servingOnFrozenDisk(s *swarm) { replacedWhileServing(s, func() {}) }

func drainOfFrozenDisk(s *swarm) {
	replacedWhileServing(s, func() {
		s.reported(time.Now(), diskUnresponsive, "disk")
		s.ctl("node update --detach --availability drain " + s.sick.Name())
	})
	s.ctl("node update --availability active " + s.sick.Name())
}

// earlyDrain drains the node before it has noticed its disk. The managers then stop the task first, as on a healthy node,
// so the service has a gap.
func earlyDrain(s *swarm) {
	s.must(s.sick.StallDisk())
	s.ctl("node update --detach --availability drain " + s.sick.Name())
	s.replaced(time.Now(), gapLimit)
	s.must(s.sick.ReleaseDisk())
	s.ctl("node update --availability active " + s.sick.Name())
}

// replacedWhileServing freezes the disk under a running program. No request may fail until that program has ended.
func replacedWhileServing(s *swarm, afterFreeze func()) {
	checkRequests := s.sendRequests(0)
	s.must(s.sick.StallDisk())
	frozen := time.Now()
	afterFreeze()
	s.replaced(frozen, replaceLimit)
	s.reported(frozen, diskUnresponsive, "disk")
	s.holds("the successor serves", 2*withdrawLimit, s.hasSuccessor)
	s.must(s.sick.ReleaseDisk())
	s.within("the old program ends", time.Now(), recoveryLimit, s.converged)
	checkRequests()
}

// keptUntilDead freezes the disk under a program that must never run twice.
func keptUntilDead(s *swarm) {
	s.neverTwice()
	checkRequests := s.sendRequests(0)
	s.must(s.sick.StallDisk())
	frozen := time.Now()
	s.holds("the program is kept", replaceLimit, s.runsAlone)
	s.reported(frozen, diskUnresponsive, "disk")
	checkRequests()
	s.must(s.program.Kill())
	s.replaced(time.Now(), replaceLimit)
	s.must(s.sick.ReleaseDisk())
}

func deadWithStoppedShim(s *swarm) {
	s.must(s.sick.StopShim(s.Context(), s.program.Task), s.program.Kill())
	replacedWithStoppedShim(s)
}

// restartWithStoppedShim kills the program while no daemon runs. The time limits count from the start of the next one.
func restartWithStoppedShim(s *swarm) {
	ctx := s.Context()
	s.must(s.sick.StopShim(ctx, s.program.Task), s.sick.KillDaemon(ctx), s.program.Kill(), s.sick.Start(ctx))
	replacedWithStoppedShim(s)
}

func replacedWithStoppedShim(s *swarm) {
	killed := time.Now()
	checkRequests := s.sendRequests(withdrawLimit)
	s.reported(killed, tasksUnresponsive, "shim") // first, because the fault ends with its task
	s.replaced(killed, replaceLimit)
	checkRequests()
	s.must(s.sick.ContinueShim(s.Context(), s.program.Task))
}

// damagedContainerd also cuts the power of the manager, so that the sick host is never down for it.
func damagedContainerd(s *swarm) {
	ctx := s.Context()
	s.must(s.manager.PowerOff(), s.sick.PowerOff(), s.sick.DamageContainerd(), s.sick.Start(ctx), s.manager.Start(ctx))
	booted := time.Now()
	s.replaced(booted, rebootLimit)
	s.reported(booted, runtimeUnavailable, "containerd")
	s.must(s.sick.StopDaemon(ctx), s.sick.RepairContainerd(), s.sick.Start(ctx))
}

func damagedOnlyNode(s *swarm) {
	ctx := s.Context()
	s.must(s.sick.PowerOff(), s.sick.DamageContainerd(), s.sick.Start(ctx))
	s.reported(time.Now(), runtimeUnavailable, "containerd")
	s.must(s.sick.StopDaemon(ctx), s.sick.RepairContainerd(), s.sick.Start(ctx))
}
