package dockerapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"pgregory.net/rapid"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An outline contains the keys of a YAML document. A text is a key without others, and the items of a list are merged.
type outline map[string]outline

// yamlLine matches a key, with its indentation and its value. The dash of a list belongs to the indentation.
var yamlLine = regexp.MustCompile(`^([ -]*)([$\w]+): *(.*)$`)

// readOutline reads a document of Docker's API. It does not need to know all of YAML.
func readOutline(text string) outline {
	root := outline{}
	type level struct {
		indent int
		keys   outline
	}
	open, hidden := []level{{-1, root}}, -1 // texts of several lines are hidden
	for line := range strings.Lines(text) {
		m := yamlLine.FindStringSubmatch(strings.TrimRight(line, "\n"))
		blank := strings.TrimSpace(line) == ""
		if indent := len(line) - len(strings.TrimLeft(line, " ")); hidden >= 0 && (blank || indent > hidden) || m == nil {
			continue
		}
		hidden = -1
		indent, key, value := len(m[1]), m[2], strings.Trim(m[3], `"'`)
		if strings.HasPrefix(value, "|") || strings.HasPrefix(value, ">") {
			hidden = indent
		}
		for open[len(open)-1].indent >= indent {
			open = open[:len(open)-1]
		}
		parent := open[len(open)-1].keys
		if parent[key] == nil {
			parent[key] = outline{}
		}
		if value != "" {
			parent[key][value] = outline{}
		}
		open = append(open, level{indent, parent[key]})
	}
	return root
}

// addSettings adds the paths of all settings below a definition. A path has no indexes of lists.
func (o outline) addSettings(definitions outline, path string, paths map[string]bool) {
	for ref := range o["$ref"] {
		definitions[strings.TrimPrefix(ref, "#/definitions/")].addSettings(definitions, path, paths)
	}
	for _, key := range []string{"allOf", "items"} {
		if o[key] != nil {
			o[key].addSettings(definitions, path, paths)
		}
	}
	for name, setting := range o["properties"] {
		at := strings.TrimPrefix(path+"."+name, ".")
		paths[at] = true
		setting.addSettings(definitions, at, paths)
	}
}

// newestDocument is the newest version with a document that has all settings in laterServiceSettings.
const newestDocument = 52

// readDocuments returns the settings of a service in each version of the API, by Docker's own documents. They come with the
// module that has the types.
var readDocuments = sync.OnceValues(func() (map[int]map[string]bool, error) {
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/moby/moby/api").Output()
	if err != nil {
		return nil, err
	}
	all := make(map[int]map[string]bool)
	for minor := 25; minor <= newestDocument; minor++ {
		text, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "docs", "v"+apiVersion(minor)+".yaml"))
		if err != nil {
			return nil, err
		}
		_, definitions, _ := strings.Cut(string(text), "\ndefinitions:\n")
		definitions, _, _ = strings.Cut(definitions, "\npaths:\n")
		o := readOutline(definitions)
		all[minor] = make(map[string]bool)
		o["ServiceSpec"].addSettings(o, "", all[minor])
	}
	all[24] = make(map[string]bool) // its document has another form
	for path := range all[25] {
		if !slices.ContainsFunc(laterServiceSettings, func(s laterSetting) bool { return s.minor == 25 && strings.HasPrefix(path+".", s.path+".") }) {
			all[24][path] = true
		}
	}
	return all, nil
})

func documentedSettings(t *testing.T) map[int]map[string]bool {
	t.Helper()
	all, err := readDocuments()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestLaterSettingsHaveTheirVersion(t *testing.T) {
	t.Parallel()
	documented := documentedSettings(t)
	if n := len(documented[25]); n < 70 {
		t.Fatalf("version 1.25 has %d settings, so the document was not understood", n)
	}
	for _, s := range laterServiceSettings {
		if s.minor > 25 && (documented[s.minor-1][s.path] || !documented[s.minor][s.path]) {
			t.Errorf("%s is not new in version %s", s.path, apiVersion(s.minor))
		}
	}
}

// asClient returns a spec as a client sends it that has only the settings of its version.
func asClient(spec any, path string, has map[string]bool) any {
	switch spec := spec.(type) {
	case []any:
		out := make([]any, 0, len(spec))
		for _, item := range spec {
			out = append(out, asClient(item, path, has))
		}
		return out
	case map[string]any:
		if path != "" && !slices.ContainsFunc(slices.Collect(maps.Keys(has)), func(p string) bool { return strings.HasPrefix(p, path+".") }) {
			return spec // it has names that the user chose
		}
		out := map[string]any{}
		for key, value := range spec {
			if at := strings.TrimPrefix(path+"."+key, "."); has[at] {
				out[key] = asClient(value, at, has)
			}
		}
		return out
	}
	return spec
}

// versionedRequest returns an update of a service by a client that speaks version 1.minor.
func versionedRequest(minor int, body []byte) (r *http.Request) {
	seen := http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) { r = req })
	withVersion(seen).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, fmt.Sprintf("/v1.%d/services/web/update", minor), strings.NewReader(string(body))))
	return r
}

// update returns the request to the managers after a client has sent a spec.
func update(t interface{ Fatal(...any) }, minor int, v *controlv1.ServiceView, sent any) *controlv1.UpdateServiceRequest {
	body, err := json.Marshal(sent)
	if err != nil {
		t.Fatal(err)
	}
	_, want, err := readService(versionedRequest(minor, body), v)
	if err != nil {
		t.Fatal(err)
	}
	req := &controlv1.UpdateServiceRequest{}
	if err := fillUpdate(req, v, want); err != nil {
		t.Fatal(err)
	}
	return req
}

// shownTo returns the spec of a service as a client sends it back that speaks version 1.minor.
func shownTo(t interface{ Fatal(...any) }, v *controlv1.ServiceView, has map[string]bool) map[string]any {
	text, err := json.Marshal(storedSpec(v, v.GetTemplate(), false))
	if err != nil {
		t.Fatal(err)
	}
	var shown any
	if err := decodeNumbers(text, &shown); err != nil {
		t.Fatal(err)
	}
	return asClient(shown, "", has).(map[string]any)
}

// TestClientsOfEveryVersionKeepEverySetting writes back what a client of each version has read.
func TestClientsOfEveryVersionKeepEverySetting(t *testing.T) {
	t.Parallel()
	documented := documentedSettings(t)
	for minor := oldestMinor; minor <= newestMinor; minor++ {
		t.Run(apiVersion(minor), func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(t *rapid.T) {
				v := &controlv1.ServiceView{Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{}}, Template: &modelv1.TaskTemplate{}}
				fill(t, v.GetService().GetSpec().ProtoReflect(), "spec")
				fill(t, v.GetTemplate().ProtoReflect(), "template")
				if l := v.GetTemplate().GetLimits(); l.GetSwapBytes() != 0 {
					l.MemoryBytes = 1 // as the managers require
				}
				req := update(t, minor, v, shownTo(t, v, documented[minor]))
				if want, got := v.GetService().GetSpec(), req.GetSpec(); !proto.Equal(want, got) { // faster than cmp.Diff
					t.Fatalf("the spec changes: %s", cmp.Diff(want, got, protocmp.Transform()))
				}
				if want, got := v.GetTemplate(), req.GetTemplate(); !proto.Equal(want, got) {
					t.Fatalf("the template changes: %s", cmp.Diff(want, got, protocmp.Transform()))
				}
			})
		})
	}
}

// TestClientsRemoveOnlyWhatTheyKnow changes a service as Docker 20.10 does, which speaks version 1.41.
func TestClientsRemoveOnlyWhatTheyKnow(t *testing.T) {
	t.Parallel()
	v := &controlv1.ServiceView{
		Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}}},
		Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{
				Image: "docker.io/library/nginx:1", CapAdd: []string{"CAP_NET_RAW"}, Sysctls: map[string]string{"net.a": "1"}, OomScoreAdj: 5,
				Ulimits: []*modelv1.Ulimit{{Name: "nofile", Soft: 1, Hard: 2}}, Devices: []*modelv1.Device{{Source: "/dev/fuse"}},
				Health: &modelv1.HealthCheck{Test: []string{"CMD", "true"}, StartInterval: 5e9},
				Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/a", Target: "/a", CreateSource: true}},
			},
			Limits: &modelv1.Limits{MemoryBytes: 64 << 20, SwapBytes: 1 << 20, Pids: 9},
		},
	}
	documented := documentedSettings(t)
	for _, tt := range []struct {
		name   string
		minor  int
		change func(spec, container map[string]any)
		want   func(*modelv1.TaskTemplate)
	}{
		{"known lists are removed", 41, func(_, c map[string]any) { delete(c, "CapabilityAdd"); delete(c, "Ulimits"); delete(c, "Sysctls") },
			func(t *modelv1.TaskTemplate) {
				t.Container.CapAdd, t.Container.Ulimits, t.Container.Sysctls = nil, nil, nil
			}},
		{"a client that has the setting removes it", 46, func(_, c map[string]any) { delete(c, "OomScoreAdj") }, func(t *modelv1.TaskTemplate) { t.Container.OomScoreAdj = 0 }},
		{"a health check ends with its unknown settings", 41, func(_, c map[string]any) { delete(c, "Healthcheck") }, func(t *modelv1.TaskTemplate) { t.Container.Health = nil }},
		{"the swap space ends with the limit of memory", 50, func(s, _ map[string]any) {
			s["TaskTemplate"].(map[string]any)["Resources"].(map[string]any)["Limits"] = map[string]any{"Pids": 9}
		}, func(t *modelv1.TaskTemplate) { t.Limits = &modelv1.Limits{Pids: 9} }},
		{"no limits that the client knows", 40, func(s, _ map[string]any) {
			delete(s["TaskTemplate"].(map[string]any)["Resources"].(map[string]any), "Limits")
		}, func(t *modelv1.TaskTemplate) { t.Limits = &modelv1.Limits{Pids: 9} }},
		{"another mount comes first", 41, func(_, c map[string]any) {
			c["Mounts"] = append([]any{map[string]any{"Type": "bind", "Source": "/b", "Target": "/b"}}, c["Mounts"].([]any)...)
		}, func(t *modelv1.TaskTemplate) {
			t.Container.Mounts = append([]*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/b", Target: "/b"}}, t.GetContainer().GetMounts()...)
		}},
		{"all mounts are removed", 41, func(_, c map[string]any) { delete(c, "Mounts") }, func(t *modelv1.TaskTemplate) { t.Container.Mounts = nil }},
		{"a client sends what its version does not have", 41, func(_, c map[string]any) { c["oomScoreAdj"] = 7 }, func(t *modelv1.TaskTemplate) { t.Container.OomScoreAdj = 7 }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			sent := shownTo(t, v, documented[tt.minor])
			tt.change(sent, sent["TaskTemplate"].(map[string]any)["ContainerSpec"].(map[string]any))
			want := proto.CloneOf(v.GetTemplate())
			tt.want(want)
			if diff := cmp.Diff(want, update(t, tt.minor, v, sent).GetTemplate(), protocmp.Transform()); diff != "" {
				t.Error(diff)
			}
		})
	}
}
