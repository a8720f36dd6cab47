//go:build lab

package clustervolumes

import (
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func TestADriverWithFUSEAndWithoutAFence(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, "fusermount3", "/dev/fuse")
	weed := testenv.Built(t, "SKEP_WEED")
	s := newSwarm(t, "m1", "w1", "w2")
	s.do("mkdir seaweed; env -i setsid " + s.Share("m1", weed) + " server -dir=seaweed -ip=" + s.Hosts["m1"].Address().String() +
		" -filer -master.telemetry=false -master.volumeSizeLimitMB=64 >seaweed.log 2>&1 </dev/null &")
	s.startDriver(weed, "fusermount3")
	s.Until("m1", "ss -Hltn sport 18888", "LISTEN")
	s.step("a shared volume is on all hosts of its tasks", shared)
	s.step("the end of the driver replaces the task with the dead mount", deadMount)
	s.step("without failover a lost host's volume gets no second host", noSecondHost)
}

// onSeaweed returns the flag that selects the store.
func (s *swarm) onSeaweed() string {
	return "--opt filer=" + s.Hosts["m1"].Address().String() + ":8888"
}

func shared(s *swarm) {
	s.createVolume("uploads", "--scope multi "+s.onSeaweed())
	s.do("ctl service create" + quickly + onWorkers + "--name uploads --replicas 2 --replicas-max-per-node 1 --stop-grace-period 1s --env 'HOST={{.Node.Hostname}}' " +
		"--mount type=cluster,source=uploads,target=/data alpine sh -c 'echo $HOST >/data/$HOST; exec sleep 86400'")
	s.awaitOnlyOn("uploads", "w1", "w2")
	s.Until("m1", "ctl exec uploads.1 cat /data/w1 /data/w2", "w1\nw2")
	s.remove("uploads")
}

func deadMount(s *swarm) {
	host := s.startWriter("fuse", s.onSeaweed())
	task := s.taskOn("fuse", host)
	s.check(s.Hosts[host].KillAll(s.Ctx, "csidriver"))
	s.Until("m1", "ctl service ps fuse | grep "+task[:8], "Failed")
	s.writes("fuse", "")
	s.remove("fuse")
}

func noSecondHost(s *swarm) {
	host := s.loseHolder("unfenced", s.onSeaweed(), func(host string) error { return s.Lab.Isolate(s.Ctx, s.Hosts[host]) })
	s.allowForcedDetach(host) // of the other volume
	s.awaitOnlyOn("unfenced", host)
	s.check(s.Lab.Heal(s.Ctx))
	s.writes("unfenced", "")
	s.remove("unfenced")
	s.remove("unfenced-control")
}
