package servicespec

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestPluginsAndClusterMountsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	const global, node, mount = "global {} ", `csi_node: "a" `, `mounts {type: MOUNT_TYPE_CLUSTER target: "/data" `
	const token = `csi_controller: "a" env: 'TOKEN={{secret "t"}}' `
	for _, tt := range []struct{ spec, container, template, want string }{
		{global, node + `csi_controller: "a"`, "", "<nil>"},
		{"", `csi_controller: "a" userns: USERNS_PRIVATE`, "networks {}", "<nil>"},
		{"", mount + `source: "a-{{.Task.Slot}}" read_only: true}`, "", "<nil>"},
		{"", token + `args: "$$(TOKEN)"`, `secrets {name: "t" target: "t"}`, "<nil>"},
		{"", token + `args: "$(TOKEN)"`, `secrets {name: "t" target: "t"}`, "process list"},
		{"", node, "", "want mode global"},
		{"replicated_job {}", `csi_controller: "a"`, "", "a job cannot"},
		{global + "rollback {order: UPDATE_ORDER_START_FIRST}", node, "", "want stop-first"},
		{global, node, "networks {}", "omit the networks"},
		{global, node + "userns: USERNS_PRIVATE", "", "want userns host"},
		{global, node + `csi_controller: "b"`, "", "the same name"},
		{global, `csi_node: "../a"`, "", "want a name like"},
		{global, node + mount + `source: "data"}`, "", "cannot mount a cluster volume"},
		{global, node + `mounts {type: MOUNT_TYPE_TMPFS target: "/csi/"}`, "", "socket"},
		{"", mount + "}", "", "needs a name"},
		{"", mount + `source: "data" volume_options {key: "pin" value: "true"}}`, "", "has only source"},
		{"", mount + `source: "{{.Node.Hostname}}"}`, "", "can contain .Service and .Task.Slot"},
		{global, mount + `source: "a-{{.Task.Slot}}"}`, "", "no slot numbers"},
	} {
		spec, template := &modelv1.ServiceSpec{}, &modelv1.TaskTemplate{}
		for text, m := range map[string]proto.Message{tt.spec: spec, `container {image: "a" ` + tt.container + "}" + tt.template: template} {
			if err := prototext.Unmarshal([]byte(text), m); err != nil {
				t.Fatal(err)
			}
		}
		if _, _, err := Complete(spec, template); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%v %v: got %v, want %q", spec, template, err, tt.want)
		}
	}
}
