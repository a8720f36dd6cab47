package stack

import (
	"flag"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const digest = "@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// wanted returns the service shop_web as a stack file describes it.
func wanted() stackspec.Service {
	return stackspec.Service{
		Spec: &modelv1.ServiceSpec{Name: "shop_web", Labels: map[string]string{stackspec.ImageLabel: "nginx"},
			Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "nginx", CapAdd: []string{"NET_ADMIN", "SYS_TIME"}, Env: []string{"KEY=hunter2"}}},
		Networks: []*controlv1.NetworkRef{{Ref: "shop_default", Aliases: []string{"www", "web"}}},
	}
}

// stored returns s as the managers return it after its creation.
func stored(t *testing.T, s stackspec.Service) *controlv1.ServiceView {
	t.Helper()
	spec, template, err := completeService(nil, s.Spec, connected(s))
	if err != nil {
		t.Fatal(err)
	}
	if template.GetContainer().GetCsiNode() == "" {
		template.Networks = []*modelv1.NetworkMembership{{Network: []byte("n"), Aliases: []string{"web", "www"}}}
	}
	return &controlv1.ServiceView{
		Service:  &modelv1.Service{Id: make([]byte, 16), Spec: spec, Update: &modelv1.UpdateStatus{}},
		Template: template, Networks: []*controlv1.NetworkSummary{{Id: []byte("n"), Name: "shop_default"}},
	}
}

func TestAnUpdateContainsOnlyWhatDiffers(t *testing.T) {
	t.Parallel()
	password := func(s stackspec.Service) {
		s.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data",
			VolumeOptions: map[string]string{"type": "cifs", "device": "//files/data", "o": "username=a,password=hunter2"}}}
	}
	forbid := func(s stackspec.Service) { s.Template.Container.NoNewPrivileges = true }
	port := func(from ...string) func(stackspec.Service) {
		return func(s stackspec.Service) {
			s.Template.HostPorts = []*modelv1.PublishedPort{{Published: 80, Target: 80, From: from}}
		}
	}
	defaults := func(n uint32) func(stackspec.Service) { return func(s stackspec.Service) { s.Template.Defaults = n } }
	for name, tt := range map[string]struct {
		old, new func(stackspec.Service)
		paused   bool
		// want lists the differences.
		want           string
		spec, template bool // the request has another spec, a template
		waits          bool // for the end of an update
	}{
		"nothing":                     {},
		"a limit that the file lacks": {old: port("::1"), new: port()},
		"all clients, as before":      {old: port(), new: port("all")},
		"a removed limit": {old: port("::1"), new: port("all"), template: true, waits: true,
			want: `~ ports.host.80:80/tcp: from=["::1"], protocol=tcp, published=80, target=80 -> from=["all"], protocol=tcp, published=80, target=80`},
		"replicas": {new: func(s stackspec.Service) { s.Spec.GetReplicated().Replicas = 0 }, want: "~ deploy.replicas: 2 -> 0", spec: true},
		"order":    {new: func(s stackspec.Service) { s.Template.Container.CapAdd = []string{"SYS_TIME", "NET_ADMIN"} }},
		"environment": {new: func(s stackspec.Service) { s.Template.Container.Env = []string{"KEY=hunter3"} },
			want: "~ environment.KEY", template: true, waits: true},
		"empty variable removed from the image": {
			old:  func(s stackspec.Service) { s.Template.Container.Env = []string{"KEY="} },
			new:  func(s stackspec.Service) { s.Template.Container.Env = []string{"KEY"} },
			want: "~ environment.KEY", template: true, waits: true},
		"empty values removed": {
			old: func(s stackspec.Service) {
				s.Spec.Labels["empty"], s.Template.Container.Env = "", []string{"EMPTY=", "KEY=hunter2"}
			},
			want: "- deploy.labels.empty: \n- environment.EMPTY", spec: true, template: true, waits: true},
		"order of name servers": {
			old:  func(s stackspec.Service) { s.Template.Container.Dns = &modelv1.DNSConfig{Search: []string{"a", "b"}} },
			new:  func(s stackspec.Service) { s.Template.Container.Dns = &modelv1.DNSConfig{Search: []string{"b", "a"}} },
			want: `~ dns.search: ["a" "b"] -> ["b" "a"]`, template: true, waits: true},
		"mode of a secret": {new: func(s stackspec.Service) {
			s.Template.Secrets = []*modelv1.FileReference{{Name: "key", Target: "/run/secrets/key", Mode: new(uint32(0o440))}}
		}, want: "+ secrets.key:/run/secrets/key: mode=0440, name=key, target=/run/secrets/key", template: true, waits: true},
		"no new privileges, which the defaults forbid": {old: defaults(1), new: forbid},
		"no new privileges with another change": {old: defaults(1), new: func(s stackspec.Service) { forbid(s); s.Template.Container.Tty = true },
			want: "+ security_opt.no-new-privileges: true\n+ tty: true", template: true, waits: true},
		"no new privileges":    {old: defaults(2), new: forbid, want: "+ security_opt.no-new-privileges: true", template: true, waits: true},
		"new privileges again": {old: forbid, want: "- security_opt.no-new-privileges: true", template: true, waits: true},
		"paused update":        {paused: true, want: "~ update: paused -> continued", waits: true},
		"password":             {old: password, new: password, template: true, waits: true},
	} {
		before, after := wanted(), wanted()
		if tt.old != nil {
			tt.old(before)
		}
		if tt.new != nil {
			tt.new(after)
		}
		old := stored(t, before)
		if tt.paused {
			old.Service.Update.State = modelv1.UpdateState_UPDATE_STATE_PAUSED
		}
		u, err := (&deployment{}).newUpdate(old, after)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		var got []string
		for _, d := range u.differences {
			got = append(got, d.String())
		}
		if strings.Join(got, "\n") != tt.want {
			t.Errorf("%s: differences %q, want %q", name, got, tt.want)
		}
		if other := !proto.Equal(u.request.GetSpec(), old.GetService().GetSpec()); other != tt.spec || (u.request.GetTemplate() != nil) != tt.template || u.goal.Update != tt.waits {
			t.Errorf("%s: the request is %v, the goal %+v", name, u.request, u.goal)
		}
	}
}

// TestAnImageWithoutAnAnswerFromItsRegistry tests which image a service gets if its tag is not resolved.
func TestAnImageWithoutAnAnswerFromItsRegistry(t *testing.T) {
	t.Parallel()
	flags := flag.NewFlagSet("deploy", flag.ContinueOnError)
	flags.String("resolve-image", resolveNever, "")
	flags.Bool("with-registry-auth", false, "")
	d := &deployment{source: source{Stack: &stackspec.Stack{}}, c: cli.NewContext(nil, flags, nil)}
	for image, want := range map[string]string{
		"docker.io/library/nginx:latest" + digest: "docker.io/library/nginx:latest" + digest, // it keeps its digest
		"docker.io/library/nginx:1" + digest:      "nginx",                                   // by hand, or after a rollback
		"":                                        "nginx",
	} {
		s := wanted()
		old := &controlv1.ServiceView{Service: &modelv1.Service{Spec: s.Spec}, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: image}}}
		if _, err := d.pinImage(t.Context(), s, old); err != nil || s.Template.GetContainer().GetImage() != want {
			t.Errorf("a service with the image %q gets %q, %v; want %s", image, s.Template.GetContainer().GetImage(), err, want)
		}
	}
}

func TestPruningKeepsAServiceWhoseProfileIsNotActive(t *testing.T) {
	t.Parallel()
	flags := flag.NewFlagSet("deploy", flag.ContinueOnError)
	flags.Bool("prune", true, "")
	old := stored(t, wanted())
	d := &deployment{c: cli.NewContext(nil, flags, nil), source: source{Stack: &stackspec.Stack{}}, have: state{services: map[string]*controlv1.ServiceView{"shop_web": old}}}
	if len(d.prunedServices()) != 1 || !d.replaces(old) {
		t.Error("a service that the files do not have stays, or keeps its ports")
	}
	if d.Inactive = []string{"shop_web"}; len(d.prunedServices()) != 0 || d.replaces(old) {
		t.Error("a service whose profile is not active is removed, or gives up its ports")
	}
}

func TestAFileWithoutReplicasKeepsTheNumberOfAService(t *testing.T) {
	t.Parallel()
	translate := func(mode string, replicas, scale *int) stackspec.Service {
		s := types.ServiceConfig{Name: "x"}
		s.Image, s.NetworkMode, s.Scale, s.Deploy = "alpine", clusterspec.HostNetwork, scale, &types.DeployConfig{Mode: mode, Replicas: replicas}
		return stackspec.Translate(&types.Project{Services: types.Services{"x": s}}, stackspec.Options{Stack: "s", LookupEnv: func(string) (string, bool) { return "", false }}).Services[0]
	}
	for _, mode := range []string{"replicated", "replicated-job"} {
		for name, tt := range map[string]struct {
			have            int
			replicas, scale *int
			want            uint64
		}{
			"scaled": {3, nil, nil, 3}, "replicas": {3, new(1), nil, 1}, "scale": {3, nil, new(1), 1},
		} {
			old := stored(t, translate(mode, &tt.have, nil))
			old.Template.Networks = nil
			u, err := (&deployment{}).newUpdate(old, translate(mode, tt.replicas, tt.scale))
			spec := u.request.GetSpec()
			if got := spec.GetReplicated().GetReplicas() + spec.GetReplicatedJob().GetCompletions(); err != nil || got != tt.want || (len(u.differences) == 0) != (tt.want == 3) {
				t.Errorf("%s, %s: %d replicas, differences %v, error %v; want %d", mode, name, got, u.differences, err, tt.want)
			}
		}
	}
}
