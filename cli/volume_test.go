package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestVolumesOfAllNodes(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	s.AddVolume(0, "data", 5<<20)
	s.AddVolume(1, "data", 3<<20)
	s.AddVolume(1, "db", 9<<20, "shop").Pinned = true
	s.AddVolume(2, strings.Repeat("ab", 32), 1<<20).Volume.Anonymous = true
	first, second := s.Volumes[0].GetNodeName(), s.Volumes[1].GetNodeName()
	run := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
	r := run("volume ls --filter dangling=false")
	if got := strings.Join(strings.Fields(r.Out), " "); got != "DRIVER VOLUME NAME NODE PINNED SERVICES BACKUP local db "+second+" yes shop none" {
		t.Errorf("volume ls printed %q", r.Out)
	}
	check(t, run("volume ls -q --filter dangling=true"), 0, first+"/data\n"+second+"/data\n")
	check(t, run("volume inspect db -f {{.Name}}:{{.Node}}:{{.Mountpoint}}:{{.Pinned}}"), 0, "db:"+second+":/var/lib/skep/volumes/db/_data:true\n")
	check(t, run("volume rm db"), 1, "", "volume db is in use by service shop")
	check(t, run("volume move --to "+first+" db"), 0, "db\n", "volume db: waiting for the task of service shop to stop", "the old data is still there")
	if got := s.Volumes[2].GetNodeName(); got != first {
		t.Errorf("the volume is on node %s, want %s", got, first)
	}
	s.Volumes[2].NodeName = second
	check(t, run("volume move db"), 2, "", "volume move: --to is missing")
	check(t, run("volume move --to x"), 2, "", "want one volume, got 0")
	check(t, run("volume unpin db"), 0, "db\n", "its data stays on node "+second)
	check(t, run("volume create --label tier=db -o pin=true --node x cache"), 0, "cache\n")
	check(t, run("volume create --opt size cache"), 2, "", `--opt "size": want KEY=VALUE`)
	check(t, run("volume create -d rexray/ebs cache"), 2, "", `CSI driver "rexray/ebs": want a name like`)
	check(t, run("volume create --sharing all cache"), 2, "", "--sharing is only for cluster volumes")
	check(t, run("volume create a b"), 2, "", "want one name, got 2")
	check(t, run("volume rm"), 2, "", "volume rm: no volume given")
	s.VolumeWarnings = []string{"node dev04 is down: no heartbeat"}
	check(t, run("volume ls"), 0, "", "node dev04 is down: no heartbeat; only its pinned volumes are known")
}

func TestPruneAsksBeforeItDeletesVolumes(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	s.AddVolume(0, "data", 5<<20)
	s.AddVolume(1, "db", 9<<20).Pinned = true
	s.AddVolume(1, "used", 9<<20, "shop")
	s.AddVolume(2, strings.Repeat("ab", 32), 1<<20).Volume.Anonymous = true
	check(t, clitest.Run(t, s, "volume", "prune", "--all"), 1, "", "This deletes 2 volumes with 6MiB of data.", "not confirmed, nothing was deleted")
	if len(s.Volumes) != 4 {
		t.Fatalf("%d volumes left without a confirmation, want 4", len(s.Volumes))
	}
	s.Volumes[0].Volume.Labels = map[string]string{"keep": ""}
	check(t, clitest.Run(t, s, "volume", "prune", "-a", "--filter", "label!=keep"), 1, "", "This deletes 1 volume with 1MiB of data.")
	check(t, clitest.Run(t, s, "volume", "prune", "-a", "--filter", "label=keep", "--filter", "label=old"), 0, "", "no volume to delete")
	check(t, clitest.Run(t, s, "volume", "prune", "-a", "--filter", "label!==x"), 2, "", `volume prune: filter label "=x": want KEY or KEY=VALUE`)
	check(t, clitest.Run(t, s, "volume", "prune", "--force"), 0, strings.Repeat("ab", 32)+"\n", "Total reclaimed space: 1MiB")
	check(t, clitest.Run(t, s, "volume", "prune", "-a", "-f"), 0, "/data\n", "Total reclaimed space: 5MiB")
	if len(s.Volumes) != 2 {
		t.Errorf("%d volumes left, want the pinned one and the one in use", len(s.Volumes))
	}
	check(t, clitest.Run(t, s, "volume", "prune", "-a"), 0, "", "no volume to delete")
}

// TestAFilteredListNamesTheNodeOfAnOldCopy: for "ctl volume rm", the name alone is the pinned volume.
func TestAFilteredListNamesTheNodeOfAnOldCopy(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.AddVolume(0, "db", 0, "shop").Pinned = true
	s.AddVolume(2, "db", 0)
	s.AddVolume(2, "other", 0)
	for _, filter := range []string{"node=dev03", "dangling=true"} {
		if r := clitest.Run(t, s, "volume", "ls", "-q", "--filter", filter); r.Out != "dev03/db\nother\n" {
			t.Errorf("with %s: got %+v, want dev03/db and other", filter, r)
		}
	}
}

// A lateYes runs its function, and then answers a question with yes.
type lateYes func()

func (y lateYes) Read(p []byte) (int, error) {
	y()
	return copy(p, "y\n"), nil
}

func TestPruneKeepsAVolumeThatGetsAServiceDuringItsQuestion(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	wanted := s.AddVolume(0, "data", 0)
	s.AddVolume(1, "old", 0)
	answer := lateYes(func() {
		wanted.Services = []string{"shop"}
		s.AddVolume(2, "unlisted", 0)
	})
	if r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: answer}, "volume", "prune", "--all"); r.Code != 0 || r.Out != "dev02/old\n" {
		t.Errorf("got %+v, want the deletion of dev02/old alone", r)
	}
}
