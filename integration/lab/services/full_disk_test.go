//go:build lab

package services

// fullDisk removes a service while the disk of its worker is full. The containers must end at once, and
// their files as soon as there is space.
func fullDisk(s *swarm) {
	const (
		processes = `busybox pidof sleep`
		remains   = `ls /var/lib/skep/agent/tasks; ctr --address /run/skep/containerd/containerd.sock -n skep containers ls -q 2>/dev/null`
	)
	s.Must("m1", `ctl service create -q --name full --replicas 3 --update-monitor 1s --stop-grace-period 1s --constraint node.hostname==w2 alpine sleep 1d`)
	s.Must("w2", processes)
	s.Must("m1", `ctl exec full.2 dd if=/dev/zero of=/large bs=1M count=2`)
	if err := s.Hosts["w2"].FillDisk(0); err != nil {
		s.Fatal(err)
	}
	s.MustExit("w2", `head -c 1m /dev/zero >/var/lib/skep/probe`, 1, "No space left on device")
	s.Until("m1", `ctl explain w2`, "w2: it gets no new tasks, because it has a full disk\n  the disk of containers and images has ")
	s.Until("m1", `ctl explain w2`, "the container of full.2: 2")
	s.Must("m1", `ctl service rm full`)
	s.Until("w2", processes, "")
	if err := s.Hosts["w2"].EmptyDisk(); err != nil {
		s.Fatal(err)
	}
	s.Must("w2", `rm /var/lib/skep/probe`)
	s.Until("w2", remains, "")
	s.Until("m1", `ctl node ls --format '{{.Hostname}} {{.Conditions}}|'`, "w2 |")
	s.Until("m1", `ctl service ls -q`, "")
}
