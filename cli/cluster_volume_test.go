package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/completion"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

// addClusterVolume starts the driver d.io, and creates the volume data with the flags.
func addClusterVolume(s *clitest.Swarm, flags string) *clitest.Driver {
	driver := s.StartDriver("d.io")
	shows(s, "volume create -d d.io "+flags+" data", "data\n")
	return driver
}

const createDB = "service create --name db --constraint node.hostname==dev02 --mount type=cluster,source=data,target=/data alpine"

// storedClusterVolume returns the record of a cluster volume, or nil.
func storedClusterVolume(s *clitest.Swarm, name string) *modelv1.ClusterVolume {
	resp, _ := s.GetClusterVolume(s.Ctx(), &controlv1.GetClusterVolumeRequest{Ref: name})
	return resp.GetVolume().GetVolume()
}

func TestTheFlagsOfAClusterVolumeReachTheManagers(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.StartDriver("d.io")
		s.Ctl("secret create s - <a")
		s.Ctl("secret create next - <b")
		check(s.T, s.RunLine("volume create -d d.io --required-bytes 1G --limit-bytes 3G --scope multi --sharing all --type mount -o a=b,c --label l --secret k:s "+
			"--topology-required zone=a,rack=1 --topology-required zone=b --fs-type xfs --mount-option noatime --failover --handle h data"), 0, "data\n")
		want := &modelv1.ClusterVolumeSpec{
			Name: "data", Driver: "d.io", RequiredBytes: 1 << 30, LimitBytes: 3 << 30, Failover: true, Handle: "h",
			Options: map[string]string{"a": "b,c"}, Labels: map[string]string{"l": ""}, Secrets: []*modelv1.VolumeSecret{{Key: "k", Name: "s"}},
			Access:           &modelv1.VolumeAccess{Scope: modelv1.VolumeAccess_SCOPE_MULTI, FsType: "xfs", MountOptions: []string{"noatime"}},
			RequiredTopology: []*modelv1.Topology{{Segments: map[string]string{"zone": "a", "rack": "1"}}, {Segments: map[string]string{"zone": "b"}}},
		}
		stored := func() *modelv1.ClusterVolumeSpec {
			spec := proto.CloneOf(storedClusterVolume(s, "data").GetSpec())
			spec.Secrets[0].Secret = nil // the managers add the id
			return spec
		}
		for flags, change := range map[string]func(){
			"--required-bytes 2G": func() { want.RequiredBytes = 2 << 30 },
			"--failover=false":    func() { want.Failover = false },
			"--secret k=next":     func() { want.Secrets[0].Name = "next" },
		} {
			before := stored()
			if !proto.Equal(before, want) {
				s.Fatalf("got %v, want %v", before, want)
			}
			change()
			shows(s, "volume update "+flags+" data", "data\n")
		}
		if got := stored(); !proto.Equal(got, want) {
			s.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestBadFlagsOfClusterVolumesAreRefusedByNameWithoutADaemon(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{
		"--group g", "--availability drain", "--topology-preferred a=b", "--type block", "--sharing onewriter", "--sharing none --scope multi", "--scope all",
		"--node dev01", "--required-bytes much", "--limit-bytes -1", "--secret key", "--secret key:", "--topology-required a", "--topology-required a=b,a=c", "--handle=",
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, strings.Fields("volume create -d d.io "+flags+" data")...), 2, "", "ctl: "+strings.TrimSuffix(strings.Fields(flags)[0], "="))
	}
	for line, want := range map[string]string{
		"create -d d.io": "needs a name", "create --failover data": "--failover is only for cluster volumes", "detach a b": "want one volume, got 2",
		"update data": "nothing to change", "update --availability drain data": "--availability is not supported",
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, strings.Fields("volume "+line)...), 2, "", want)
	}
}

func TestAWaitPrintsItsObstacleAndFailsIfThatLasts(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"create -d d.io new", "update --required-bytes 2G data", "detach --yes data", "rm --yes data"} {
		for _, tt := range []struct {
			flags       string
			lasts       time.Duration
			code, lines int
			want        string
		}{
			{"", 5 * time.Second, 0, 1, "the pool is full; next: ctl service logs --tail 20 disks"},
			{"", time.Minute, 1, 2, "the pool is full\nctl: hint: ctl service logs --tail 20 disks"},
			{"--timeout 1h", time.Minute, 0, 1, ""},
			{"--detach", time.Minute, 0, 0, ""},
		} {
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				driver := addClusterVolume(s, "")
				if strings.HasPrefix(command, "detach") {
					s.Ctl(createDB)
					s.PowerOff(2)
				}
				driver.Fail("the pool is full")
				defer time.AfterFunc(tt.lasts, func() { driver.Fail("") }).Stop()
				if r := s.RunLine("volume " + command + " " + tt.flags); r.Code != tt.code || strings.Count(r.Err, "the pool is full") != tt.lines || !strings.Contains(r.Err, tt.want) {
					s.Errorf("%s: got %v, want %+v", command, r, tt)
				}
			})
		}
	}
}

func TestListAndInspectShowTheNodeTheHolderAndTheNextStep(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addClusterVolume(s, "")
		s.Ctl(createDB)
		s.Silence(2)
		const next = "when dev02 is switched off, ctl volume detach data"
		for line, want := range map[string]string{
			"ls":                    "d.io data dev02 (lost) db attached db.1",
			"ls --cluster":          "d.io data 1GiB attached dev02 (lost) db.1",
			"inspect --pretty data": "Node: dev02 (lost) Held by: db.1",
			"inspect data":          `"State": "attached", "Node": "dev02", "Lost": true, "Tasks": [ "db.1" ]`,
		} {
			showsWords(s, "volume "+line, want)
		}
		s.PowerOff(2)
		for line, want := range map[string]string{
			"ls":                    "dev02 (lost) db attached " + next,
			"ls --cluster":          "attached dev02 (lost) " + next,
			"inspect --pretty data": "Fault: it is attached to dev02, which is down for 10 seconds Next: " + next,
			"inspect data -f {{.Node}},{{.ClusterVolume.Info.VolumeID}},{{.ClusterVolume.Next}}": "dev02,disk-1," + next,
		} {
			showsWords(s, "volume "+line, want)
		}
		s.Want("volume ls", 0, "volume data: it is attached to dev02, which is down for 10 seconds; next: "+next)
		if got := s.Ctl(completion.HiddenCommand + " -- volume detach d"); got != "words\ndata\n" {
			s.Errorf("got the completions %q, want data", got)
		}
	})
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
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.AddVolume(1, &modelv1.NodeVolume{Name: "cache"})
			driver := addClusterVolume(s, "")
			check(s.T, s.RunIn(s.Context(), tt.streams, strings.Fields("volume "+tt.line)...), tt.code, "cache\n", tt.want)
			if time.Sleep(time.Second); (driver.Disks() == 0) != tt.deleted {
				s.Errorf("%s: the driver has %d disks, want deleted to be %v", tt.line, driver.Disks(), tt.deleted)
			}
		})
	}
}

func TestARemovalWaitsForTheLastTasksOfARemovedService(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--yes", "--keep-data"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			addClusterVolume(s, "")
			s.Ctl(createDB)
			s.Ctl("service rm db")
			s.Want("volume rm --detach "+flags+" data", 1, "in use by task db.1, which has not ended yet")
			if shows(s, "volume rm "+flags+" data", "data\n"); storedClusterVolume(s, "data") != nil {
				s.Errorf("%s: the volume still exists", flags)
			}
		})
	}
}

func TestKeepDataDeletesNoDataAndPrintsTheWayBack(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.AddVolume(1, &modelv1.NodeVolume{Name: "cache"})
		driver := addClusterVolume(s, "--opt 'share=/a b' --label tier=gold --required-bytes 2G --limit-bytes 4G --failover")
		check(s.T, s.RunLine("volume rm --keep-data data cache"), 1, "data\n", "--keep-data is only for cluster volumes",
			"ctl volume create --driver d.io --handle disk-1 --scope single --opt 'share=/a b' --label tier=gold "+
				"--required-bytes 2147483648 --limit-bytes 4294967296 --failover data")
		if time.Sleep(time.Second); driver.Disks() != 1 || len(s.Volumes()) != 1 {
			s.Errorf("got %d disks and %v, want the data of both", driver.Disks(), s.Volumes())
		}
	})
}

func TestKeepDataPromisesNothingAfterTheDeletionHasBegun(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addClusterVolume(s, "").Fail("the pool is busy")
		s.Want("volume rm --yes --timeout 2s data", 1, "the pool is busy")
		shows(s, "volume rm --keep-data data", "data\n", "warning: volume data: its deletion has begun", "--handle disk-1")
	})
}

func TestTheWayBackWorksForAVolumeThatIsLargerThanItsLimit(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addClusterVolume(s, "--limit-bytes 1000000000") // the driver rounds up to 1 GiB
		const create = "volume create --driver d.io --handle disk-1 --scope single --required-bytes 1073741824 --limit-bytes 1073741824 data"
		shows(s, "volume rm --keep-data data", "data\n", create)
		shows(s, create, "data\n")
	})
}

func TestALocalVolumeWithTheNameOfAClusterVolumeNeedsItsNode(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addClusterVolume(s, "")
		s.AddVolume(1, &modelv1.NodeVolume{Name: "data"})
		id := formatter.ID(storedClusterVolume(s, "data").GetId())
		for flags, want := range map[string]string{
			"": "dev01/data\ndata\n", "--cluster": "data\n", "-f driver=d.io": "data\n", "-f driver=local": "dev01/data\n", "-f dangling=true": "dev01/data\n",
		} {
			if r := s.RunLine("volume ls -q " + flags); r.Out != want {
				s.Errorf("ls -q %s: got %+v, want %q", flags, r, want)
			}
		}
		shows(s, "volume inspect -f {{.Driver}} data dev01/data", "d.io\nlocal\n")
		s.Want("volume rm --yes data", 1, `"ctl volume rm dev01/data" deletes that of the node`, id)
		shows(s, "volume rm --yes "+id, id)
		shows(s, "volume inspect -f {{.Driver}} data", "local\n")
	})
}

func TestDetachAsksWhetherTheLostHostIsOff(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		addClusterVolume(s, "")
		s.Ctl(createDB)
		s.PowerOff(2)
		s.Want("volume detach data", 1, "when dev02 is switched off: ctl volume detach --yes data")
		s.Want("volume detach --force data", 1, "the storage system has detached the volume: ctl volume detach --yes --force data")
		check(s.T, s.RunIn(s.Context(), onTerminal(strings.NewReader("y\n")), "volume", "detach", "data"), 0, "data\n", "dev02 is switched off? [y/N]")
		if v := storedClusterVolume(s, "data"); len(v.GetAttachments()) > 0 {
			s.Errorf("got the attachments %v, want none", v.GetAttachments())
		}
	})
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
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		file := filepath.Join(s.TempDir(), "shop.yml")
		stack := func(command, text string) string {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				s.Fatal(err)
			}
			return "stack " + command + " -c '" + file + "'"
		}
		s.StartDriver("d.io")
		s.Ctl("volume create -d d.io --label com.docker.stack.namespace=shop data-1")
		s.Ctl("service rm disks")
		shows(s, stack("deploy -d shop", storageStack), "Creating service shop_disks")
		shows(s, "service inspect shop_disks", `"CSINode": "d.io"`)
		shows(s, "service inspect shop_db -f {{.Spec.TaskTemplate.ContainerSpec.Mounts}}", "cluster data-{{.Task.Slot}} /data")
		if out := s.Ctl(stack("diff shop", s.Ctl(stack("config", storageStack)))); out != "" {
			s.Errorf("the output of stack config differs: %s", out)
		}
		shows(s, stack("diff shop", strings.Replace(storageStack, ", csi-controller: d.io", "", 1)), "- x-skep.csi-controller")
		shows(s, "stack rm shop", "shop_db")
		if v := storedClusterVolume(s, "data-1"); v == nil || v.GetRemoving() {
			s.Errorf("stack rm has removed the volume: %v", v)
		}
	})
}

func TestAStackCannotDefineAClusterVolume(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for want, edit := range map[string][2]string{
			"x-cluster-spec: not supported; create a cluster volume with": {"external: true", "driver: d.io, x-cluster-spec: {group: a}"},
			`volume "data" is not declared as external`:                   {"external: true, ", ""},
			"groups of volumes are not supported":                         {"source: data", "source: 'group:a'"},
			"volume.subpath: not supported":                               {"target: /data", "target: /data, volume: {subpath: a}"},
			"x-skep.csi-node: want the name of a CSI driver":              {"csi-node: d.io", "csi-node: true"},
		} {
			before := s.Snapshot().Index()
			if s.Want(s.DeployFiles(map[string]string{"stack.yml": strings.Replace(storageStack, edit[0], edit[1], 1)}), 1, want); s.Snapshot().Index() != before {
				s.Errorf("%s: the swarm has changed", want)
			}
		}
	})
}

func TestNodeInspectShowsTheNodePlugins(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Describe(1, func(d *modelv1.NodeDescription) {
			d.CsiNodes = []*modelv1.CSINode{{Driver: "d.io", NodeId: "i-1", Topology: map[string]string{"zone": "a"}}}
		})
		shows(s, "node inspect --pretty dev01", "zone=a")
		shows(s, "node inspect dev01", `"NodeID": "i-1"`)
	})
}
