//go:build lab

package clustervolumes

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// writer appends unique lines to a file of the volume. It confirms each synced line in a file of its host. It ignores errors, so
// only Skep ends it. The space separates a line from one that an error has cut.
const writer = `trap exit TERM; id=$(cat /proc/sys/kernel/random/uuid)
while n=$((n+1)); do echo " $id.$n" >>/data/lines && sync /data/lines && echo $id.$n >>/host/$0.confirmed; sleep 0.2; done`

// onWorkers keeps a service off m1, which runs the commands.
const onWorkers = " --constraint node.role==worker "

// createWriter creates a service that writes to the volume with its name. It does not wait.
func (s *swarm) createWriter(name, flags string) {
	s.Helper()
	s.do("ctl service create -d" + quickly + flags + " --name " + name + " --mount type=cluster,source=" + name + ",target=/data " +
		"--mount type=bind,source=/var/log,target=/host alpine sh -c '" + writer + "' " + name)
}

// startWriter creates a volume and its exclusive writer, and returns the worker on which it writes.
func (s *swarm) startWriter(name, volumeFlags string) string {
	s.Helper()
	s.createVolume(name, volumeFlags)
	s.createWriter(name, "--exclusive"+onWorkers)
	return s.writes(name, "")
}

func (s *swarm) confirmed(name, host string) []string {
	lines, _ := os.ReadFile(filepath.Join(s.Hosts[host].Dir(), "var-log", name+".confirmed")) // absent before the first line
	return strings.Fields(string(lines))
}

// confirms waits until a writer has confirmed new lines on a host.
func (s *swarm) confirms(name, host string) {
	s.Helper()
	before := len(s.confirmed(name, host))
	s.await(name+" confirms writes on "+host, func() bool { return len(s.confirmed(name, host)) > before+1 })
}

// writes waits until a writer confirms lines on a host other than the former one, and returns that host. The volume must have each
// line that any host has confirmed.
func (s *swarm) writes(name, former string) string {
	s.Helper()
	host := s.hostOf(name, former)
	s.confirms(name, host)
	var want, got []string
	for h := range s.Hosts {
		want = append(want, s.confirmed(name, h)...)
	}
	s.await("ctl exec reads the lines of "+name, func() bool { // fails while the node has no session
		r, err := s.Hosts["m1"].Shell(s.Ctx, "ctl exec "+name+".1 cat /data/lines")
		got = strings.Fields(r.Stdout)
		return err == nil && r.Code == 0
	})
	if lost := slices.DeleteFunc(want, func(line string) bool { return slices.Contains(got, line) }); len(lost) > 0 {
		s.Fatalf("%s has lost %d confirmed lines on %s, such as %s", name, len(lost), host, lost[0])
	}
	return host
}

// undisturbed checks that a writer keeps its task and its mount through an event.
func (s *swarm) undisturbed(name string, event func()) {
	s.Helper()
	host := s.writes(name, "")
	task := s.taskOn(name, host)
	unmounts, detaches := s.storage.Count("NodeUnpublishVolume", name), s.storage.Count("ControllerUnpublishVolume", name)
	event()
	if got := s.taskOn(name, s.writes(name, "")); got != task {
		s.Errorf("%s has the task %s, want still %s", name, got, task)
	}
	s.wantCalls("NodeUnpublishVolume", name, unmounts)
	s.wantCalls("ControllerUnpublishVolume", name, detaches)
}
