package teams_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/containerspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	hostUsers     = `template {container {userns: USERNS_HOST}} networks {ref: "isolated"}`
	privateUserns = `template {container {userns: USERNS_PRIVATE}}`
)

func (w *world) wantUserNamespace(service string, want bool) {
	w.Helper()
	if got := containerspec.HasUserNamespace(w.View(service).GetTemplate()); got != want {
		w.Errorf("%s has a user namespace: %v, want %v", service, got, want)
	}
}

func (w *world) setDefaultUserns(mode modelv1.Userns) {
	w.Helper()
	c := w.Snapshot().Cluster()
	spec := &modelv1.ClusterSpec{}
	proto.Merge(spec, c.GetSpec())
	spec.DefaultUserns = mode
	req := parse(w.T, &controlv1.UpdateClusterRequest{}, "")
	req.Version, req.Spec = c.GetMeta().GetVersion(), spec
	w.must(w.UpdateCluster(w.Ctx(), req))
}

func TestATeamHasUserNamespacesUnlessAnAdminAllowsThatOfTheHost(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", `allow: "cap=SYS_NICE"`))
	w.must(w.service(w.as("shop"), "shop_a", ""))
	w.wantUserNamespace("shop_a", true)
	_, err := w.service(w.as("shop"), "shop_b", hostUsers)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "the users of the host", "--allow userns=host")
	_, err = w.service(w.as("shop"), "shop_b", `template {container {cap_add: "SYS_NICE"}}`)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "the users of the host, which the capability SYS_NICE needs", "--allow userns=host")
	err = w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Userns = modelv1.Userns_USERNS_HOST })
	w.WantRefusal(err, errdefs.IsPermissionDenied, "the users of the host", "--allow userns=host")
	w.must(w.updateTeam("shop", `allow: "userns=host"`))
	w.must(w.service(w.as("shop"), "shop_b", hostUsers))
	w.wantUserNamespace("shop_b", false)
}

func TestATeamAdoptsNoServiceWithTheUsersOfTheHost(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.service(w.Server, "shop_web", hostUsers, "template {limits {memory_bytes: 536870912}}"))
	_, err := w.team("shop", "")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "service shop_web uses the users of the host", "ctl service update --userns private")
	w.must(w.team("shop", `allow: "userns=host"`))
}

func TestTheDefaultAppliesOnlyToNewServices(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const connected = `networks {ref: "front"}`
	w.must(w.service(w.Server, "old", connected))
	w.setDefaultUserns(modelv1.Userns_USERNS_PRIVATE)
	w.setDefaultUserns(modelv1.Userns_USERNS_UNSPECIFIED) // from an older client
	w.must(w.service(w.Server, "new", connected))
	for name, want := range map[string]bool{"old": false, "new": true} {
		w.must(nil, w.Update(name, func(r *controlv1.UpdateServiceRequest) {
			r.Template.Container.Userns, r.Template.Container.Env = modelv1.Userns_USERNS_UNSPECIFIED, []string{"A=1"}
		}))
		w.wantUserNamespace(name, want)
	}
	err := w.Update("new", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.CapAdd = []string{"SYS_TIME"} })
	w.WantRefusal(err, errdefs.IsInvalidArgument, "the capability SYS_TIME does not work with user namespaces", "--userns host")
}

func TestEachConflictRefusesAUserNamespaceUnlessItIsTheDefault(t *testing.T) {
	t.Parallel()
	container := func(settings string) string { return `networks {ref: "front"} template {container {` + settings + "}}" }
	for conflict, settings := range map[string]string{
		"the network of the host":           `networks {ref: "host"}`,
		"a device":                          container(`devices {source: "/dev/fuse"}`),
		"the capability IPC_LOCK":           container(`cap_add: "ipc_lock"`),
		"the capability ALL":                container(`cap_add: "ALL"`),
		"the sysctl kernel.domainname":      container(`sysctls {key: "kernel.domainname" value: "example.com"}`),
		"shared propagation":                container(`mounts {type: MOUNT_TYPE_BIND source: "/mnt" target: "/mnt" propagation: "rshared"}`),
		"the socket of the daemon":          container(`mounts {type: MOUNT_TYPE_BIND source: "/run/skep/" target: "/run/skep"}`),
		"a writable volume of the type nfs": container(`mounts {type: MOUNT_TYPE_VOLUME source: "data" target: "/v" volume_options [{key: "type" value: "nfs"}, {key: "device" value: ":/v"}, {key: "o" value: "addr=10.0.0.9"}]}`),
	} {
		w := newWorld(t)
		w.setDefaultUserns(modelv1.Userns_USERNS_PRIVATE)
		_, err := w.service(w.Server, "web", settings, privateUserns)
		w.WantRefusal(err, errdefs.IsInvalidArgument, conflict+" does not work with user namespaces", "--userns host")
		resp, err := w.service(w.Server, "web", settings)
		if w.must(resp, err); !strings.Contains(strings.Join(resp.GetWarnings(), ""), "has the users of the host, because "+conflict) {
			t.Errorf("warnings %q, want one about %s", resp.GetWarnings(), conflict)
		}
		w.wantUserNamespace("web", false)
	}
}
