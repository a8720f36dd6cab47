//go:build lab

package services

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

// TestAnImageSurvivesAPowerFailure discards everything that was not synced to the disk just
// after a container has started. After the repair, the image must still be complete.
func TestAnImageSurvivesAPowerFailure(t *testing.T) {
	s := fixture.NewHostsWithoutPower(t, "m1")
	h := s.Hosts["m1"]
	if err := errors.Join(h.CreateDisk(1<<30), h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl info", "Swarm: inactive")
	s.Must("m1", "ctl swarm init --default-network host")
	s.Must("m1", "ctl service create --name web --update-monitor 1s alpine sleep 1d", "Service converged")
	if err := errors.Join(h.BreakDisk(), h.Kill(), h.RepairDisk(), h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl service ps web", "Failed") // the container that the power failure ended
	s.Until("m1", "ctl explain web.1", "web.1: it runs, after a failure in the last minutes: ")
	s.Must("m1", "ctl service update --force web", "Service converged")
}

// TestNoContainerStartsFromALayerThatAPowerFailureHasInterrupted cuts the power at three moments of a pull. Each container then
// writes the checksum of its files to another disk.
func TestNoContainerStartsFromALayerThatAPowerFailureHasInterrupted(t *testing.T) {
	s := fixture.NewHostsWithoutPower(t, "m1")
	h := s.Hosts["m1"]
	want, err := s.Lab.PushNoise(s.Ctx, "noise:1")
	if err := errors.Join(err, h.CreateDisk(1<<30), h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl info", "Swarm: inactive")
	s.Must("m1", "ctl swarm init --default-network host")
	const extracted = lab.StateDir + "/containerd/root/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/noise"
	for i, moment := range []struct {
		name, condition string
		held            bool
	}{
		{"half of a layer is extracted", fmt.Sprintf("ls %s%d/0100", extracted, lab.NoiseLayers-1), true},
		{"the last file is extracted", fmt.Sprintf("ls %s%d/%04d", extracted, lab.NoiseLayers-1, lab.NoiseFiles-1), false},
		{"the image has its name", "ctl image ls | grep noise", false},
	} {
		release := s.Lab.HoldLayers()
		s.Must("m1", fmt.Sprintf("ctl service create -d --name web --restart-delay 0s --stop-grace-period 1s --mount type=bind,src=%s,dst=/host noise:1 "+
			"sh -c 'cat /noise*/* | sha256sum >>/host/sums%d; sleep 1d'", lab.HostDir, i))
		if !moment.held {
			release()
		}
		s.Must("m1", "until "+moment.condition+"; do busybox usleep 1000; done >/dev/null 2>&1")
		err := errors.Join(h.BreakDisk(), h.Kill(), h.RepairDisk())
		release()
		if err := errors.Join(err, h.Boot(s.Ctx), h.StartDaemon(s.Ctx)); err != nil {
			t.Fatal(err)
		}
		s.Until("m1", "ctl service ls --format '{{.Replicas}}'", "1/1")
		s.Until("m1", "ctl exec web.1 sh -c 'cat /noise*/* | sha256sum'", want)
		s.Until("m1", fmt.Sprintf("cat %s/sums%d", lab.HostDir, i), want)
		if sums := s.Must("m1", fmt.Sprintf("cat %s/sums%d", lab.HostDir, i)); strings.Count(sums, want) != strings.Count(sums, "-") {
			t.Errorf("power failure when %s: the containers have seen\n%swant only %s", moment.name, sums, want)
		}
		s.Must("m1", "ctl service rm web")
		s.Until("m1", "ctl image prune -af >/dev/null; ctl image ls | grep -q noise || echo removed", "removed")
		forgetInterruptedPulls(s)
	}
}

// forgetInterruptedPulls removes the layers that the leases of interrupted pulls keep, so that the next pull begins anew.
func forgetInterruptedPulls(s *fixture.Stage) {
	const ctr = "ctr -a /run/skep/containerd/containerd.sock -n skep "
	s.Must("m1", "for lease in $("+ctr+"leases ls -q); do "+ctr+"leases rm --sync $lease; done")
	s.Until("m1", "ls "+lab.StateDir+"/containerd/root/*overlayfs/snapshots | wc -l | grep -x 0", "0")
}
