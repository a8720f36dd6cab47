package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const formerCopy = "db-before-20270105-150000"

// afterARestore returns a swarm with the restored volume db on dev01, the former data on dev02, and a function that runs a command.
func afterARestore(t *testing.T) (*clitest.Swarm, func(line string) clitest.Result) {
	t.Helper()
	s := clitest.ThreeManagers()
	restored := s.AddVolume(0, "db", 9<<20, "shop")
	restored.Pinned, restored.Volume.Id = true, id.ID{1}.Bytes()
	restored.Volume.Origin = &modelv1.VolumeOrigin{Backup: strings.Repeat("5e1f0a9c", 8), Time: 1799157600e9}
	s.AddVolume(1, formerCopy, 8<<20).Volume.Id = id.ID{2}.Bytes()
	return s, func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields(line)...) }
}

func TestVolumesShowTheirDataAndItsOrigin(t *testing.T) {
	t.Parallel()
	_, run := afterARestore(t)
	const origin = "5e1f0a9c of 2027-01-05T14:00:00Z"
	restored, former := id.ID{1}.Short(), id.ID{2}.Short()
	for line, want := range map[string]string{
		"volume ls":                  "BACKUP DATA RESTORED FROM local db dev01 yes shop none " + restored + " " + origin + " local " + formerCopy + " dev02 " + former,
		"volume ls --size":           "SIZE BACKUP DATA RESTORED FROM local db dev01 yes shop 9MiB none " + restored + " " + origin,
		"volume inspect --pretty db": "Data: " + restored + " Restored from: " + origin,
		"volume inspect db":          `"Data": "` + id.ID{1}.String() + `", "RestoredFrom": { "Backup": "` + strings.Repeat("5e1f0a9c", 8) + `", "Time": "2027-01-05T14:00:00Z" }`,
	} {
		if r := run(line); !strings.Contains(strings.Join(strings.Fields(r.Out), " "), want) {
			t.Errorf("%s: got %+v, want %q", line, r, want)
		}
	}
	for _, line := range []string{"volume inspect " + formerCopy, "volume inspect --pretty " + formerCopy, "volume ls --filter node=dev02"} {
		if r := run(line); !strings.Contains(r.Out, former) || strings.Contains(strings.ToLower(r.Out), "restored") {
			t.Errorf("%s: got %+v, want the data without an origin", line, r)
		}
	}
}

func TestTheListOfVolumesWarnsOfEachFault(t *testing.T) {
	t.Parallel()
	s, run := afterARestore(t)
	s.Volumes[0].Fault = "service shop runs on another copy"
	for line, warns := range map[string]bool{"volume ls": true, "volume ls --size": true, "volume ls --filter node=dev02": false} {
		if r := run(line); strings.Contains(r.Err, "volume dev01/db: service shop runs on another copy") != warns {
			t.Errorf("%s: got %+v, want a warning: %t", line, r, warns)
		}
	}
}

func TestUseUndoesARestoreAndSaysWhereTheOtherDataStays(t *testing.T) {
	t.Parallel()
	s, run := afterARestore(t)
	check(t, run("volume use dev02/"+formerCopy), 0, "db\n", "Waiting for the task of service shop to stop.", "its service has 0 replicas",
		"The copy that node dev01 had stays as dev01/db.", "Volume db is pinned to node dev02, with data "+id.ID{2}.Short()+".")
	check(t, run("volume use dev01/db"), 0, "db\n", "Volume db is pinned to node dev01, with "+formatter.VolumeData(s.Volumes[0])+".")
	check(t, run("volume use dev02/db drill"), 0, "drill\n", "Volume drill is pinned to node dev02")
	s.Volumes[0].Fault = "its node is down"
	check(t, run("volume use dev02/drill db"), 1, "", "node dev01 does not answer")
	check(t, run("volume use --host-is-off dev01 dev02/drill db"), 0, "db\n")
}

func TestUseTakesSeveralCopies(t *testing.T) {
	t.Parallel()
	s, run := afterARestore(t)
	s.AddVolume(1, "wal", 1<<20)
	check(t, run("volume use dev01/db dev02/wal"), 0, "db\nwal\n", "Volume db is pinned to node dev01", "Volume wal is pinned to node dev02")
}

func TestUseRefusesAnIncompleteCommandLine(t *testing.T) {
	t.Parallel()
	s, _ := afterARestore(t)
	ref := "dev02/" + formerCopy
	for _, args := range [][]string{nil, {"db"}, {"/db"}, {"dev02/"}, {"dev02/a/b"}, {ref, ""}, {ref, "a/b/c"}, {ref, "db", "more"}, {ref, "dev01/db"}} {
		if r := clitest.Run(t, s, append([]string{"volume", "use"}, args...)...); r.Code != 2 || s.Volumes[1].GetPinned() {
			t.Errorf("%q: got %+v, want a usage error and no change", args, r)
		}
	}
}
