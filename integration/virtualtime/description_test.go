package virtualtime

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// currentDescription and oldDescription are descriptions of the host w1 that both satisfy what demandingTemplate requires
// of a running task. The old one has other amounts, the spelling of other programs, and faults.
func currentDescription(volume []byte) *modelv1.NodeDescription {
	return &modelv1.NodeDescription{
		Hostname: "w1", Os: "linux", Architecture: "amd64", Version: "v2", Runtime: "containerd 2.3.7", Address: "10.0.0.2",
		Resources:    &modelv1.Resources{NanoCpus: 4e9, MemoryBytes: 8 << 30, Generic: map[string]int64{"gpu": 2}},
		EngineLabels: map[string]string{"disk": "ssd", "site": "a"}, Devices: []string{"/dev/kvm"}, Volumes: map[string][]byte{"db": volume},
		Trusts: slices.Repeat([]byte{1}, 32), WireguardKey: slices.Repeat([]byte{2}, 32), History: slices.Repeat([]byte{3}, 16),
		FeatureLevel: version.FeatureLevel, Routes: []string{"10.9.0.0/16"},
	}
}

func oldDescription() *modelv1.NodeDescription {
	return &modelv1.NodeDescription{
		Hostname: "W1", Os: "Linux", Architecture: "x86_64", Version: "v1", Runtime: "containerd 1.7.0", Address: "10.0.0.99",
		Resources:    &modelv1.Resources{NanoCpus: 1, MemoryBytes: 1, Generic: map[string]int64{"fpga": 1}},
		EngineLabels: map[string]string{"disk": "SSD"}, Devices: []string{"/dev/fuse"}, Volumes: map[string][]byte{"db": slices.Repeat([]byte{9}, 16)},
		Trusts: slices.Repeat([]byte{4}, 32), WireguardKey: slices.Repeat([]byte{5}, 32), WireguardNextKey: slices.Repeat([]byte{6}, 32), History: slices.Repeat([]byte{7}, 16),
		FeatureLevel: 1, Routes: []string{"10.8.0.0/16"}, KeptPorts: []string{"31001/udp"}, NetworkFault: "no nftables", Fips: true, VolumesUnknown: true,
		DataAddress: "10.0.0.98", DataAddressChosen: true, PromotionFault: "port 2377 is closed", Addresses: []string{"10.0.0.97"},
		Subnets: []string{"10.0.0.0/24"}, FloatingAddresses: []string{"10.0.0.96"},
		UsernsFault: "runc is old", Selinux: true, DockerSockets: []*modelv1.DockerSocket{{Path: "/run/docker.sock", Role: modelv1.UserRole_USER_ROLE_VIEWER}},
		HostProblems: []*modelv1.HostProblem{{Check: "memory-limits", Message: "works without memory limits"}}, InputFirewall: "ufw",
		UnpinnedVolumes: map[string]string{"share": "nfs"}, VolumeGenerations: []*modelv1.VolumeGeneration{{Id: slices.Repeat([]byte{9}, 16), Name: "db", Generation: 1}},
		UnlockKeySave:  &modelv1.UnlockKeySave{Number: 1, Fault: "no TPM"},
		Images:         &modelv1.ImageInventory{Keys: []uint64{1}, Faults: []*modelv1.SpareImageFault{{Key: 2, Reason: "no room", NoRoom: true}}},
		CsiNodes:       []*modelv1.CSINode{{Driver: "csi.example", NodeId: "w1", Fault: "not ready"}},
		ClusterVolumes: []*modelv1.ClusterVolumeReport{{Volume: slices.Repeat([]byte{8}, 16), Mounted: true}},
		HostnameChosen: true, Rename: &modelv1.HostRename{Hostname: "w9", Services: []string{"web"}},
	}
}

// demandingTemplate needs everything that a node can report.
func demandingTemplate() *modelv1.TaskTemplate {
	t := template("app:1")
	t.Placement.Constraints = []string{
		"node.hostname==w1", "node.ip==10.0.0.0/24", "node.platform.os==linux", "node.platform.arch==amd64", "engine.labels.disk==ssd",
	}
	t.Reservations = &modelv1.Resources{NanoCpus: 1e9, MemoryBytes: 1 << 30, Generic: map[string]int64{"gpu": 1}}
	t.Limits = &modelv1.Limits{MemoryBytes: 1 << 30}
	t.Container.Devices = []*modelv1.Device{{Source: "/dev/kvm", Target: "/dev/kvm"}}
	return t
}

// TestNoEmptyOrOldReportOfANodeStopsItsTasks: the agents of former versions describe their node before the runtime has
// answered, and then without platform and resources.
func TestNoEmptyOrOldReportOfANodeStopsItsTasks(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(2, m)[0]
		m.createPinnedVolume(w)
		var volume []byte
		c.until(lease, "the report of the volume", func() bool {
			volume = m.nodes()[w.name].GetNode().GetDescription().GetVolumes()["db"]
			return volume != nil
		})
		current, old := currentDescription(volume), oldDescription()
		reported := &changedReports{}
		w.shutdown()
		a := w.runAgentOnly(reported.dialOption())
		count := byte(0)
		report := func(d *modelv1.NodeDescription) {
			reported.set(func(req *dispatchv1.SessionRequest) {
				if req.GetDescription() != nil {
					req.Description = d
				}
			})
			count++
			a.agent.SetTrustDigest([]byte{count}) // makes the agent send a description
			time.Sleep(3 * time.Second)
			want := proto.CloneOf(d)
			want.DataAddressChosen = d.GetDataAddressChosen() && d.GetDataAddress() != "" // managers store it only with an address
			want.Images, want.UnpinnedVolumes, want.VolumeGenerations = nil, nil, nil     // the control API does not return them
			want.HostnameChosen, want.Rename = false, nil                                 // managers do not store them from a report
			if got := m.nodes()[w.name].GetNode().GetDescription(); !proto.Equal(got, want) {
				t.Fatalf("the managers have the description %v, want %v", got, want)
			}
		}
		report(current)
		m.createDemanding(replicated("web", 1), "db")
		m.createDemanding(&modelv1.ServiceSpec{Name: "each", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}, "")
		tasks := func() []string { return slices.Concat(ids(m.tasks("web", isRunning)), ids(m.tasks("each", isRunning))) }
		c.until(5*time.Second, "a task of each service running", func() bool { return len(tasks()) == 2 })
		before := tasks()

		check := func(what string, d *modelv1.NodeDescription) {
			report(d)
			if got := tasks(); !slices.Equal(got, before) || len(w.containers.Running()) != len(before) {
				t.Fatalf("%s: tasks %v and %d containers run, want %v", what, got, len(w.containers.Running()), before)
			}
			report(current)
		}
		for _, field := range fieldsOf(current.ProtoReflect().Descriptor()) {
			empty, outdated := proto.CloneOf(current), proto.CloneOf(current)
			field.copy(empty, &modelv1.NodeDescription{})
			if field.copy(outdated, old); proto.Equal(outdated, current) || proto.Equal(outdated, empty) {
				t.Errorf("nodes report %v: give it a value of its own in oldDescription", field)
			}
			check("no "+field.String(), empty)
			check("old "+field.String(), outdated)
		}
		check("only the hostname", &modelv1.NodeDescription{Hostname: w.name})
		check("everything old", old)
	})
}

// createDemanding creates a service whose tasks need everything that a node can report, and a pinned volume unless that is empty.
func (h *host) createDemanding(spec *modelv1.ServiceSpec, volume string) {
	h.c.t.Helper()
	t := demandingTemplate()
	if volume != "" {
		t.Container.Mounts = []*modelv1.Mount{{
			Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: volume, Target: "/data", VolumeOptions: map[string]string{"pin": "true"},
		}}
	}
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	if _, err := h.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: t}); err != nil {
		h.c.t.Fatal(err)
	}
}
