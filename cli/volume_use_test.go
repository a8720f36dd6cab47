package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
)

const formerCopy = "db-before-20270105-150000"

// afterARestore gives the service shop the restored volume db on dev01, and leaves the former data on dev02. It returns the id of the restored data.
func afterARestore(s *clitest.Swarm) id.ID {
	origin := &modelv1.VolumeOrigin{Backup: strings.Repeat("5e1f0a9c", 8), Time: 1799157600e9}
	addMountedVolume(s, 1, "shop", &modelv1.NodeVolume{Name: "db", Size: 9 << 20, Origin: origin})
	s.AddVolume(2, &modelv1.NodeVolume{Name: formerCopy, Size: 8 << 20, Id: id.ID{2}.Bytes()})
	return id.Of(s.Snapshot().Node(swarmtest.Num(1)).GetDescription().GetVolumes()["db"])
}

func TestVolumesShowTheirDataAndItsOrigin(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		data := afterARestore(s)
		const origin = "5e1f0a9c of 2027-01-05T14:00:00Z"
		restored, former := data.Short(), id.ID{2}.Short()
		for line, want := range map[string]string{
			"volume ls":                  "BACKUP DATA RESTORED FROM local db dev01 yes shop none " + restored + " " + origin + " local " + formerCopy + " dev02 " + former,
			"volume ls --size":           "SIZE BACKUP DATA RESTORED FROM local db dev01 yes shop 9MiB none " + restored + " " + origin,
			"volume inspect --pretty db": "Data: " + restored + " Restored from: " + origin,
			"volume inspect db":          `"Data": "` + data.String() + `", "RestoredFrom": { "Backup": "` + strings.Repeat("5e1f0a9c", 8) + `", "Time": "2027-01-05T14:00:00Z" }`,
		} {
			showsWords(s, line, want)
		}
		for _, line := range []string{"volume inspect " + formerCopy, "volume inspect --pretty " + formerCopy, "volume ls --filter node=dev02"} {
			if r := s.RunLine(line); !strings.Contains(r.Out, former) || strings.Contains(strings.ToLower(r.Out), "restored") {
				s.Errorf("%s: got %+v, want the data without an origin", line, r)
			}
		}
	})
}

func TestTheListOfVolumesWarnsOfEachFault(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		afterARestore(s)
		s.AddVolume(1, &modelv1.NodeVolume{Name: "db", Id: id.ID{3}.Bytes()}) // other data has taken its place
		for line, warns := range map[string]bool{"volume ls": true, "volume ls --size": true, "volume ls --filter node=dev02": false} {
			if r := s.RunLine(line); strings.Contains(r.Err, "volume dev01/db: ") != warns {
				s.Errorf("%s: got %+v, want a warning: %t", line, r, warns)
			}
		}
	})
}

func TestUseUndoesARestoreAndSaysWhereTheOtherDataStays(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		restored := afterARestore(s)
		s.Ctl("service scale -d shop=0")
		shows(s, "volume use dev02/"+formerCopy, "db\n", "Waiting for task ", " of service shop to stop.", "0 replicas",
			"The copy that node dev01 had stays as dev01/db.", "Volume db is pinned to node dev02, with data "+id.ID{2}.Short()+".")
		shows(s, "volume use dev01/db", "db\n", "Volume db is pinned to node dev01, with data "+restored.Short())
		shows(s, "volume use dev02/db drill", "drill\n", "Volume drill is pinned to node dev02")
		s.Ctl("volume use dev02/drill db")
		s.Ctl("service scale shop=1")
		s.PowerOff(2)
		s.Want("volume use dev01/db", 1, "dev02", "--host-is-off dev02")
		shows(s, "volume use --host-is-off dev02 dev01/db", "db\n")
	})
}

func TestUseTakesSeveralCopies(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		afterARestore(s)
		s.AddVolume(2, &modelv1.NodeVolume{Name: "wal"})
		shows(s, "volume use dev01/db dev02/wal", "db\nwal\n", "Volume db is pinned to node dev01", "Volume wal is pinned to node dev02")
	})
}

func TestUseRefusesAnIncompleteCommandLine(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		ref := "dev02/" + formerCopy
		for _, args := range [][]string{nil, {"db"}, {"/db"}, {"dev02/"}, {"dev02/a/b"}, {ref, ""}, {ref, "a/b/c"}, {ref, "db", "more"}, {ref, "dev01/db"}} {
			if r := s.RunArgs(append([]string{"volume", "use"}, args...)...); r.Code != 2 || len(s.Calls()) > 0 {
				s.Errorf("%q: got %+v, want a usage error and no request", args, r)
			}
		}
	})
}
