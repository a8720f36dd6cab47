package dockerapi_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/manager/control/swarmtest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAClusterVolumeReturnsAsItWasCreatedAndGrows(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		const spec = `{"AccessMode":{"Scope":"multi","Sharing":"all","MountVolume":{"FsType":"xfs","MountFlags":["noatime"]}},` +
			`"AccessibilityRequirements":{"Requisite":[{"Segments":{"zone":"a"}}]},"CapacityRange":{"RequiredBytes":10,"LimitBytes":30},` +
			`"Secrets":[{"Key":"k","Secret":"s"}],"Availability":"active"}`
		s.StartDriver("d.io")
		s.Ctl("secret create s - <password")
		c := newClient(s)
		wantSpec := func(want string) {
			s.Helper()
			var v volume.Volume
			c.send("GET", "/volumes/data", "", &v)
			if got, _ := json.Marshal(v.ClusterVolume.Spec); string(got) != want || v.Driver != "d.io" || v.Options["a"] != "b" {
				s.Errorf("got %+v with %s, want %s", v, got, want)
			}
		}
		c.send("POST", "/volumes/create", `{"Name":"data","Driver":"d.io","DriverOpts":{"a":"b"},"ClusterVolumeSpec":`+spec+`}`, new(any))
		wantSpec(spec)
		time.Sleep(time.Second) // the driver creates the volume
		path := fmt.Sprint("/volumes/data?version=", s.Snapshot().ClusterVolumeByName("data").GetMeta().GetVersion())
		larger := strings.Replace(spec, "10", "20", 1)
		c.refused(c.send("PUT", "/volumes/data?version=2", `{"Spec":`+larger+`}`, nil), 409, "update out of sequence")
		c.refused(c.send("PUT", "/volumes/other?version=1", `{}`, nil), 404, "other")
		c.refused(c.send("PUT", path, `{"Spec":`+strings.Replace(larger, "xfs", "ext4", 1)+`}`, nil), 501, "FsType")
		wantSpec(spec)
		if w := c.send("PUT", path, `{"Spec":`+larger+`}`, nil); w.Code != 200 {
			s.Errorf("got %d %s, want 200", w.Code, w.Body)
		}
		wantSpec(larger)
	})
}

func TestUnservedSettingsOfAClusterVolumeAreRefusedByName(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.StartDriver("d.io")
		c := newClient(s)
		body := func(spec string) string { return `{"Name":"data","Driver":"d.io","ClusterVolumeSpec":{` + spec + `}}` }
		for spec, want := range map[string]string{
			`"Group":"g"`:                                                        "Group",
			`"Availability":"drain"`:                                             "Availability",
			`"AccessMode":{"BlockVolume":{}}`:                                    "AccessMode.BlockVolume",
			`"AccessMode":{"Scope":"some"}`:                                      "AccessMode.Scope",
			`"AccessMode":{"Sharing":"onewriter"}`:                               "AccessMode.Sharing",
			`"AccessMode":{"Scope":"multi","Sharing":"none"}`:                    "AccessMode.Sharing",
			`"AccessibilityRequirements":{"Preferred":[{"Segments":{"a":"b"}}]}`: "AccessibilityRequirements.Preferred",
		} {
			c.refused(c.send("POST", "/volumes/create", body(spec), nil), 501, "volume create: "+want)
		}
		c.refused(c.send("POST", "/services/create", `{"Name":"db","TaskTemplate":{"ContainerSpec":{"Image":"a","Mounts":[{"Type":"cluster","Source":"group:g","Target":"/d"}]}}}`, nil),
			501, "groups of volumes")
		c.hasVolumes("")
		c.send("POST", "/volumes/create", body(`"AccessMode":{"Scope":"single","Sharing":"none","MountVolume":{}},"Availability":"active"`), new(any))
	})
}

func TestOnlyARemovalWithItsOwnNameDeletesAClusterVolume(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.StartDriver("d.io")
		s.Ctl("volume create --driver d.io data")
		s.AddVolume(1, &modelv1.NodeVolume{Name: "data"})
		c, ofNode := atManager(s), atManager(s, func(cfg *dockerapi.Config) { cfg.OwnVolumes = true })
		c.hasVolumes("", "dev01/data", "data")
		c.hasVolumes("?filters="+escape(`{"dangling":["true"]}`), "dev01/data")
		c.refused(c.send("DELETE", "/volumes/data?force=1", "", nil), 409, "a cluster volume and a volume of node dev01")
		c.send("POST", "/volumes/prune?filters="+escape(`{"all":["true"]}`), "", new(any))
		c.refused(c.send("DELETE", "/v1.41/volumes/data", "", nil), 400, "it is a cluster volume")
		ofNode.hasVolumes("")
		ofNode.refused(ofNode.send("DELETE", "/volumes/data", "", nil), 404, "data")
		if v := s.Snapshot().ClusterVolumeByName("data"); v == nil || v.GetRemoving() {
			s.Fatal("the cluster volume is deleted")
		}
		c.removesVolume("data")
		s.Await("the deletion", func() bool { return s.Snapshot().ClusterVolumeByName("data") == nil })
	})
}

func TestAClusterVolumeShowsWhereItIsPublished(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.StartDriver("d.io")
		s.Ctl("volume create --driver d.io data")
		s.Ctl("service create --quiet --update-monitor 1ms --name db --constraint node.hostname==dev02 --mount type=cluster,source=data,target=/data postgres")
		s.PowerOff(2)
		var v volume.Volume
		newClient(s).send("GET", "/volumes/data", "", &v)
		on := v.ClusterVolume.PublishStatus[0]
		got := fmt.Sprintln(on.NodeID, on.State, v.ClusterVolume.Info.VolumeID, v.Status["Next"])
		if want := swarmtest.Num(2).String() + " published " + s.Snapshot().ClusterVolumeByName("data").GetInfo().GetHandle() + " when dev02 is switched off, ctl volume detach data\n"; got != want {
			s.Errorf("got %q, want %q", got, want)
		}
	})
}
