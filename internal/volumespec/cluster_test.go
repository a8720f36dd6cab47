package volumespec

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func parse[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestTheNameOfADriverIsASafeFileName(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"nfs.csi.k8s.io": true, "a": true, strings.Repeat("a", 63): true,
		strings.Repeat("a", 64): false, "": false, "..": false, "a/b": false, "-a": false, "a\n": false, "local": false,
	} {
		if err := ValidateCSIDriver(name); (err == nil) != want {
			t.Errorf("%q: got %v, want valid %v", name, err, want)
		}
	}
}

func TestAPluginIsInATopologyIfItHasAllItsSegments(t *testing.T) {
	t.Parallel()
	plugin := &modelv1.CSINode{Topology: map[string]string{"zone": "a", "rack": "1"}}
	const a, b, row = `segments {key: "zone" value: "a"}`, `segments {key: "zone" value: "b"}`, `segments {key: "row"}`
	for list, want := range map[string]bool{"": true, "{" + a + "}": true, "{" + b + "}": false, "{" + b + "}, {" + a + "}": true, "{" + a + row + "}": false} {
		if got := InTopology(plugin, parse(t, &modelv1.ClusterVolumeInfo{}, "topology: ["+list+"]").GetTopology()); got != want {
			t.Errorf("%s: got %v, want %v", list, got, want)
		}
	}
}

func TestAttachmentsPluginsAndReportsAreFoundByTheirKeys(t *testing.T) {
	t.Parallel()
	v := parse(t, &modelv1.ClusterVolume{}, `attachments: [{node: "a"}, {node: "b"}]`)
	d := parse(t, &modelv1.NodeDescription{}, `csi_nodes: [{driver: "a"}, {driver: "b"}] cluster_volumes: [{volume: "a"}, {volume: "b"}]`)
	for key, want := range map[string]string{"b": "bbb", "c": ""} {
		if got := string(AttachmentTo(v, []byte(key)).GetNode()) + NodePlugin(d, key).GetDriver() + string(NodeReport(d, []byte(key)).GetVolume()); got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
}

func TestTheFaultsOfAClusterVolumeAreNamedWithoutItsOptions(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("s3cret", 700)
	for _, tt := range [][2]string{
		{`required_bytes: 2 limit_bytes: 2 secrets {key: "a" name: "b"} required_topology {segments {key: "a.io/zone" value: "b"}}`, "<nil>"},
		{`name: "a b"`, "name:"}, {`driver: "local"`, "CSI driver"}, {`labels {}`, "label: a key is empty"},
		{`required_bytes: -1`, "want 0 or more"}, {`required_bytes: 3 limit_bytes: 2`, "the limit of 2"},
		{`handle: "a\n"`, "handle"}, {`access {scope: 7}`, "single or multi"}, {`access {fs_type: "../a"}`, "like ext4"},
		{`options {key: "a" value: "` + long + `"}`, "at most 4096"}, {`access {mount_options: "` + long + `"}`, "at most 4096"},
		{`options {key: "a" value: "(hidden)"}`, "by the password"}, {`access {mount_options: "pass=(hidden)"}`, "by the password"},
		{`secrets {key: "a b" name: "b"}`, "1 to 128"}, {`secrets {key: "a"}`, "KEY:SECRET"}, {strings.Repeat(`secrets {key: "a" name: "b"}`, 2), "twice"},
		{strings.Repeat("secrets {}", 17), "17 secrets"}, {strings.Repeat("required_topology {}", 17), "17 topologies"}, {"required_topology {}", "topology 1"},
		{`labels {key: "` + strings.Repeat(long, 8) + `"}`, "at most 32768"},
	} {
		spec := &modelv1.ClusterVolumeSpec{Name: "data", Driver: "csi.test"}
		proto.Merge(spec, parse(t, &modelv1.ClusterVolumeSpec{}, tt[0]))
		if got := fmt.Sprint(ValidateCluster(spec)); !strings.Contains(got, tt[1]) || strings.Contains(got, "s3cret") {
			t.Errorf("%.80s: got %.200s, want %q", tt[0], got, tt[1])
		}
	}
}
