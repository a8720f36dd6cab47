package cli_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"

	"github.com/skep-project/skep/cli/clitest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// addMountedVolume creates the service with a pinned volume on node n.
func addMountedVolume(s *clitest.Swarm, n byte, service string, v *modelv1.NodeVolume) {
	s.Ctl(fmt.Sprintf("volume create --opt pin=true --node dev%02d %s", n, v.GetName()))
	s.AddVolume(n, v)
	s.Ctl("service create --name " + service + " --mount source=" + v.GetName() + ",target=/data alpine")
}

var anonymousVolume = &modelv1.NodeVolume{Name: strings.Repeat("ab", 32), Size: 1 << 20, Anonymous: true}

func TestVolumesOfAllNodes(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{Nodes: 4}, func(s *clitest.Swarm) {
		s.AddVolume(1, &modelv1.NodeVolume{Name: "data"})
		s.AddVolume(2, &modelv1.NodeVolume{Name: "data"})
		s.AddVolume(3, anonymousVolume)
		addMountedVolume(s, 2, "shop", &modelv1.NodeVolume{Name: "db"})
		r := s.RunLine("volume ls --filter dangling=false")
		if got := strings.Join(strings.Fields(r.Out), " "); !regexp.MustCompile(`^DRIVER VOLUME NAME NODE PINNED SERVICES BACKUP DATA local db dev02 yes shop none \w+$`).MatchString(got) {
			s.Errorf("volume ls printed %q", r.Out)
		}
		shows(s, "volume ls -q --filter dangling=true", "dev01/data\ndev02/data\n")
		shows(s, "volume inspect db -f {{.Name}}:{{.Node}}:{{.Mountpoint}}:{{.Pinned}}", "db:dev02:/var/lib/skep/volumes/db/_data:true\n")
		s.Want("volume rm db", 1, "volume db is in use by service shop")
		s.Ctl("service scale -d shop=0")
		shows(s, "volume move --to dev01 db", "db\n", "volume db: waiting for task ", " of service shop to stop")
		shows(s, "volume inspect db -f {{.Node}}", "dev01\n")
		s.Want("volume move db", 2, "volume move: --to is missing")
		s.Want("volume move --to x", 2, "want one volume, got 0")
		shows(s, "volume unpin db", "db\n", "its data stays on node dev01")
		shows(s, "volume create --label tier=db -o pin=true --node dev03 cache", "cache\n")
		s.Want("volume create --opt size cache", 2, `--opt "size": want KEY=VALUE`)
		s.Want("volume create -d rexray/ebs cache", 2, `CSI driver "rexray/ebs": want a name like`)
		s.Want("volume create --sharing all cache", 2, "--sharing is only for cluster volumes")
		s.Want("volume create a b", 2, "want one name, got 2")
		s.Want("volume rm", 2, "volume rm: no volume given")
		s.PowerOff(4)
		shows(s, "volume ls", "", "node dev04 is down: no heartbeat; only its pinned volumes are known")
	})
}

func TestPruneAsksBeforeItDeletesVolumes(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.AddVolume(1, &modelv1.NodeVolume{Name: "data", Size: 5 << 20, Labels: map[string]string{"keep": ""}})
		s.Ctl("volume create --opt pin=true --node dev02 db")
		addMountedVolume(s, 2, "shop", &modelv1.NodeVolume{Name: "used"})
		s.AddVolume(3, anonymousVolume)
		s.Want("volume prune --all", 1, "This deletes 2 volumes with 6MiB of data.", "not confirmed, nothing was deleted")
		if len(s.Volumes()) != 4 {
			s.Fatalf("%d volumes left without a confirmation, want 4", len(s.Volumes()))
		}
		s.Want("volume prune -a --filter label!=keep", 1, "This deletes 1 volume with 1MiB of data.")
		shows(s, "volume prune -a --filter label=keep --filter label=old", "", "no volume to delete")
		s.Want("volume prune -a --filter label!==x", 2, `volume prune: filter label "=x": want KEY or KEY=VALUE`)
		shows(s, "volume prune --force", strings.Repeat("ab", 32)+"\n", "Total reclaimed space: 1MiB")
		shows(s, "volume prune -a -f", "/data\n", "Total reclaimed space: 5MiB")
		if len(s.Volumes()) != 2 {
			s.Errorf("%d volumes left, want the pinned one and the one in use", len(s.Volumes()))
		}
		shows(s, "volume prune -a", "", "no volume to delete")
	})
}

// TestAFilteredListNamesTheNodeOfAnOldCopy: for "ctl volume rm", the name alone is the pinned volume.
func TestAFilteredListNamesTheNodeOfAnOldCopy(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addMountedVolume(s, 1, "shop", &modelv1.NodeVolume{Name: "db"})
		s.AddVolume(3, &modelv1.NodeVolume{Name: "db", Id: id.ID{1}.Bytes()})
		s.AddVolume(3, &modelv1.NodeVolume{Name: "other"})
		for _, filter := range []string{"node=dev03", "dangling=true"} {
			if r := s.RunArgs("volume", "ls", "-q", "--filter", filter); r.Out != "dev03/db\nother\n" {
				s.Errorf("with %s: got %+v, want dev03/db and other", filter, r)
			}
		}
	})
}

// A lateYes runs its function, and then answers a question with yes.
type lateYes func()

func (y lateYes) Read(p []byte) (int, error) {
	y()
	return copy(p, "y\n"), nil
}

func TestPruneKeepsAVolumeThatGetsAServiceDuringItsQuestion(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.AddVolume(1, &modelv1.NodeVolume{Name: "data"})
		s.AddVolume(2, &modelv1.NodeVolume{Name: "old"})
		answer := lateYes(func() {
			s.Ctl("service create --name shop --constraint node.hostname==dev01 --mount source=data,target=/data alpine")
			s.AddVolume(3, &modelv1.NodeVolume{Name: "unlisted"})
		})
		if r := s.RunIn(s.Context(), iostreams.Streams{In: answer}, "volume", "prune", "--all"); r.Code != 0 || r.Out != "dev02/old\n" {
			s.Errorf("got %+v, want the deletion of dev02/old alone", r)
		}
	})
}

func TestAMoveWarnsIfTheOldDataStays(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("volume create --opt pin=true --node dev02 db")
		clitest.OnNodeCall(s, func(context.Context, byte, *dispatchv1.RemoveVolumeRequest, *dispatchv1.RemoveVolumeResponse) error {
			return errors.New("the disk is read-only")
		})
		shows(s, "volume move --to dev01 db", "db\n", "ctl: warning: ", "the disk is read-only", "dev02/db")
	})
}
