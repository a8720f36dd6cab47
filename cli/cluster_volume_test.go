package cli_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func runWords(t *testing.T, s *clitest.Swarm, line string) clitest.Result {
	t.Helper()
	return clitest.Run(t, s, strings.Fields(line)...)
}

func TestTheFlagsOfAClusterVolumeReachTheManagers(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	check(t, runWords(t, s, "volume create -d d.io --required-bytes 1G --limit-bytes 3G --scope multi --sharing all --type mount -o a=b,c --label l --secret k:s "+
		"--topology-required zone=a,rack=1 --topology-required zone=b --fs-type xfs --mount-option noatime --failover --handle h data"), 0, "data\n")
	want := &modelv1.ClusterVolumeSpec{
		Name: "data", Driver: "d.io", RequiredBytes: 1 << 30, LimitBytes: 3 << 30, Failover: true, Handle: "h",
		Options: map[string]string{"a": "b,c"}, Labels: map[string]string{"l": ""}, Secrets: []*modelv1.VolumeSecret{{Key: "k", Name: "s"}},
		Access:           &modelv1.VolumeAccess{Scope: modelv1.VolumeAccess_SCOPE_MULTI, FsType: "xfs", MountOptions: []string{"noatime"}},
		RequiredTopology: []*modelv1.Topology{{Segments: map[string]string{"zone": "a", "rack": "1"}}, {Segments: map[string]string{"zone": "b"}}},
	}
	for flags, change := range map[string]func(){
		"--required-bytes 2G": func() { want.RequiredBytes = 2 << 30 },
		"--failover=false":    func() { want.Failover = false },
		"--secret k=next":     func() { want.Secrets[0].Name = "next" },
	} {
		before := proto.CloneOf(s.ClusterVolumes[0].GetVolume().GetSpec())
		if !proto.Equal(before, want) {
			t.Fatalf("got %v, want %v", before, want)
		}
		change()
		check(t, runWords(t, s, "volume update "+flags+" data"), 0, "data\n")
	}
	if got := s.ClusterVolumes[0].GetVolume().GetSpec(); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestBadFlagsOfClusterVolumesAreRefusedByNameWithoutADaemon(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{
		"--group g", "--availability drain", "--topology-preferred a=b", "--type block", "--sharing onewriter", "--sharing none --scope multi", "--scope all",
		"--node dev01", "--required-bytes much", "--limit-bytes -1", "--secret key", "--secret key:", "--topology-required a", "--topology-required a=b,a=c", "--handle=",
	} {
		check(t, runWords(t, nil, "volume create -d d.io "+flags+" data"), 2, "", "ctl: "+strings.TrimSuffix(strings.Fields(flags)[0], "="))
	}
	for line, want := range map[string]string{
		"create -d d.io": "needs a name", "create --failover data": "--failover is only for cluster volumes", "detach a b": "want one volume, got 2",
		"update data": "nothing to change", "update --availability drain data": "--availability is not supported",
	} {
		check(t, runWords(t, nil, "volume "+line), 2, "", want)
	}
}

func TestAWaitPrintsItsObstacleAndFailsIfThatLasts(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"create -d d.io new", "update --required-bytes 2G data", "detach --yes data", "rm --yes data"} {
		for _, tt := range []struct {
			flags               string
			faults, code, lines int
			want                string
		}{
			{"", 5, 0, 1, "the pool is full; next: ctl service logs disks"},
			{"", 60, 1, 2, "the managers keep trying: the pool is full\nctl: hint: ctl service logs disks"},
			{"--timeout 1h", 60, 0, 1, ""},
			{"--detach", 60, 0, 0, ""},
		} {
			s, now := clitest.ThreeManagers(), clitest.Epoch
			s.AddHeldVolume("data")
			s.DriverFaults = slices.Repeat([]string{"the pool is full"}, tt.faults)
			streams := iostreams.Streams{Now: func() time.Time { now = now.Add(time.Second); return now }}
			r := clitest.RunIn(t, t.Context(), s, streams, strings.Fields("volume "+command+" "+tt.flags)...)
			if r.Code != tt.code || strings.Count(r.Err, "the pool is full") != tt.lines || !strings.Contains(r.Err, tt.want) {
				t.Errorf("%s: got %+v, want %+v", command, r, tt)
			}
		}
	}
}

func TestListAndInspectShowTheNodeTheHolderAndTheNextStep(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.AddHeldVolume("data")
	for line, want := range map[string]string{
		"ls":                    "disks.example.com data dev02 (lost) db attached db.1 ctl volume detach data",
		"ls --cluster":          "disks.example.com data 1GiB attached dev02 (lost) db.1 ctl volume detach data",
		"inspect --pretty data": "Node: dev02 (lost) Held by: db.1 Fault: dev02 is down Next: ctl volume detach data",
		"inspect data":          `"State": "attached", "Node": "dev02", "Lost": true, "Tasks": [ "db.1" ]`,
		"inspect data -f {{.Node}},{{.ClusterVolume.Info.VolumeID}},{{.ClusterVolume.Next}}": "dev02,disk-data,ctl volume detach data",
	} {
		if r := runWords(t, s, "volume "+line); !strings.Contains(strings.Join(strings.Fields(r.Out), " "), want) {
			t.Errorf("%s: got %+v, want %q", line, r, want)
		}
	}
	check(t, runWords(t, s, "volume ls"), 0, "", "volume data: dev02 is down; next: ctl volume detach data")
	if got := ask(t, s, []string{"volume", "detach", "d"}); got != "words\ndata\n" {
		t.Errorf("got the completions %q, want data", got)
	}
}

func TestOnlyAConfirmedRemovalDeletesAClusterVolume(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		line    string
		streams iostreams.Streams
		code    int
		deleted bool
		want    string
	}{
		{"prune --all --force", iostreams.Streams{}, 0, false, ""},
		{"rm --force data cache", iostreams.Streams{In: strings.NewReader("y\n")}, 1, false, "hint: to delete its data: ctl volume rm --yes data"},
		{"rm --force data cache", onTerminal(strings.NewReader("\n")), 1, false, "not confirmed"},
		{"rm data cache", onTerminal(strings.NewReader("y\n")), 0, true, "delete cluster volume data with all its data"},
		{"rm --yes data cache", iostreams.Streams{}, 0, true, ""},
	} {
		s := clitest.ThreeManagers()
		s.AddVolume(0, "cache", 0)
		v := s.AddClusterVolume("data").GetVolume()
		check(t, clitest.RunIn(t, t.Context(), s, tt.streams, strings.Fields("volume "+tt.line)...), tt.code, "cache\n", tt.want)
		if v.GetRemoving() != tt.deleted {
			t.Errorf("%s: deleted is %v, want %v", tt.line, v.GetRemoving(), tt.deleted)
		}
	}
}

func TestARemovalWaitsForTheLastTasksOfARemovedService(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]int{"--yes": 0, "--keep-data": 0, "--yes --detach": 2} {
		s := clitest.ThreeManagers()
		v := s.AddClusterVolume("data")
		v.Holders = []*controlv1.VolumeHolder{{NodeName: "dev01"}, {NodeName: "dev02"}, {NodeName: "dev03"}} // each read ends one
		check(t, runWords(t, s, "volume rm "+flags+" data"), 0, "data\n")
		if got := len(v.GetHolders()); got != want {
			t.Errorf("%s: the volume had %d holders at its removal, want %d", flags, got, want)
		}
	}
}

func TestKeepDataDeletesNoDataAndPrintsTheWayBack(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.AddVolume(0, "cache", 0)
	v := s.AddClusterVolume("data").GetVolume()
	v.Info.Context = map[string]string{"share": "/a b"}
	v.Info.CapacityBytes, v.Spec.LimitBytes, v.Spec.Failover, v.Spec.Labels = 2<<30, 4<<30, true, map[string]string{"tier": "gold"}
	check(t, runWords(t, s, "volume rm --keep-data data cache"), 1, "data\n", "--keep-data is only for cluster volumes",
		"ctl volume create --driver disks.example.com --handle disk-data --scope single --opt 'share=/a b' --label tier=gold "+
			"--required-bytes 2147483648 --limit-bytes 4294967296 --failover data")
	if v.GetRemoving() || len(s.Volumes) != 1 {
		t.Errorf("got %v and %v, want the data of both", v, s.Volumes)
	}
}

func TestKeepDataPromisesNothingAfterTheDeletionHasBegun(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.AddClusterVolume("data").Volume.Removing = true
	s.DriverFaults = []string{"it cannot be deleted: DeleteVolume has not answered"}
	check(t, runWords(t, s, "volume rm --keep-data data"), 0, "data\n", "warning: volume data: its deletion has begun", "--handle disk-data")
}

func TestTheWayBackWorksForAVolumeThatIsLargerThanItsLimit(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.AddClusterVolume("data").Volume.Spec.LimitBytes = 1e9 // the driver has rounded up to 1 GiB
	const create = "volume create --driver disks.example.com --handle disk-data --scope single --required-bytes 1073741824 --limit-bytes 1073741824 data"
	check(t, runWords(t, s, "volume rm --keep-data data"), 0, "data\n", create)
	check(t, runWords(t, s, create), 0, "data\n")
}

func TestALocalVolumeWithTheNameOfAClusterVolumeNeedsItsNode(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.AddVolume(0, "data", 0)
	id := formatter.ID(s.AddClusterVolume("data").GetVolume().GetId())
	for flags, want := range map[string]string{
		"": "dev01/data\ndata\n", "--cluster": "data\n", "-f driver=disks.example.com": "data\n", "-f driver=local": "dev01/data\n", "-f dangling=true": "dev01/data\n",
	} {
		if r := runWords(t, s, "volume ls -q "+flags); r.Out != want {
			t.Errorf("ls -q %s: got %+v, want %q", flags, r, want)
		}
	}
	check(t, runWords(t, s, "volume inspect -f {{.Driver}} data dev01/data"), 0, "disks.example.com\nlocal\n")
	check(t, runWords(t, s, "volume rm --yes data"), 1, "", `"ctl volume rm dev01/data" deletes that of the node`, id)
	check(t, runWords(t, s, "volume rm --yes "+id), 0, id)
	check(t, runWords(t, s, "volume inspect -f {{.Driver}} data"), 0, "local\n")
}

func TestDetachAsksWhetherTheLostHostIsOff(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	v := s.AddHeldVolume("data").GetVolume()
	check(t, runWords(t, s, "volume detach data"), 1, "", "when dev02 is switched off: ctl volume detach --yes data")
	check(t, runWords(t, s, "volume detach --force data"), 1, "", "the storage system has detached the volume: ctl volume detach --yes --force data")
	check(t, clitest.RunIn(t, t.Context(), s, onTerminal(strings.NewReader("y\n")), "volume", "detach", "data"), 0, "data\n", "dev02 is switched off? [y/N]")
	if len(v.GetAttachments()) > 0 {
		t.Errorf("got the attachments %v, want none", v.GetAttachments())
	}
}

const storageStack = `services:
  disks:
    image: driver
    x-skep: {csi-node: d.io, csi-controller: d.io}
    deploy: {mode: global}
  db:
    image: postgres
    volumes: [{type: cluster, source: data, target: /data}]
volumes:
  data: {external: true, name: "data-{{.Task.Slot}}"}
`

func TestAStackRunsADriverAndMountsAClusterVolumeThatItNeverDeletes(t *testing.T) {
	t.Parallel()
	st := newStackTest(t)
	v := st.swarm.AddClusterVolume("data-1").GetVolume()
	v.Spec.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
	st.write("shop.yml", storageStack)
	check(t, st.run("deploy", "-d", "shop"), 0, "Creating service shop_disks")
	check(t, runWords(t, st.swarm, "service inspect shop_disks"), 0, `"CSINode": "d.io"`)
	check(t, runWords(t, st.swarm, "service inspect shop_db -f {{.Spec.TaskTemplate.ContainerSpec.Mounts}}"), 0, "cluster data-{{.Task.Slot}} /data")
	st.write("shop.yml", st.run("config").Out)
	if r := st.run("diff", "shop"); r.Code != 0 || r.Out != "" {
		t.Errorf("the output of stack config differs: %+v", r)
	}
	st.write("shop.yml", strings.Replace(storageStack, ", csi-controller: d.io", "", 1))
	check(t, st.run("diff", "shop"), 0, "- x-skep.csi-controller")
	check(t, runWords(t, st.swarm, "stack rm shop"), 0, "shop_db")
	if v.GetRemoving() || len(st.swarm.ClusterVolumes) != 1 {
		t.Errorf("stack rm has removed %v", v)
	}
}

func TestAStackCannotDefineAClusterVolume(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string][2]string{
		"x-cluster-spec: not supported; create a cluster volume with": {"external: true", "driver: d.io, x-cluster-spec: {group: a}"},
		`volume "data" is not declared as external`:                   {"external: true, ", ""},
		"groups of volumes are not supported":                         {"source: data", "source: 'group:a'"},
		"volume.subpath: not supported":                               {"target: /data", "target: /data, volume: {subpath: a}"},
		"x-skep.csi-node: want the name of a CSI driver":              {"csi-node: d.io", "csi-node: true"},
	} {
		st := newStackTest(t)
		st.write("shop.yml", strings.Replace(storageStack, edit[0], edit[1], 1))
		check(t, st.run("deploy", "-d", "shop"), 1, "", want)
		st.wantNoChange()
	}
}

func TestNodeInspectShowsTheNodePlugins(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Nodes[0].Node.Description.CsiNodes = []*modelv1.CSINode{{Driver: "d.io", NodeId: "i-1", Topology: map[string]string{"zone": "a"}}}
	check(t, runWords(t, s, "node inspect --pretty dev01"), 0, "zone=a")
	check(t, runWords(t, s, "node inspect dev01"), 0, `"NodeID": "i-1"`)
}
