package virtualtime

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/dockerapi"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// spellings lists ways to write each setting of a service, as Docker returns them. "" omits the setting.
var spellings = map[string][]string{
	"TaskTemplate.ContainerSpec.Image":           {`"busybox"`, `"busybox:latest"`, `"docker.io/library/busybox"`, `"example.com/a/b:1"`},
	"TaskTemplate.ContainerSpec.Init":            {"", `false`, `true`},
	"TaskTemplate.ContainerSpec.Isolation":       {"", `"default"`},
	"TaskTemplate.ContainerSpec.StopGracePeriod": {"", `10000000000`, `3000000000`},
	"TaskTemplate.ContainerSpec.CapabilityAdd":   {"", `["NET_ADMIN"]`, `["sys_time","CAP_NET_ADMIN"]`},
	"TaskTemplate.ContainerSpec.CapabilityDrop":  {"", `["all"]`},
	"TaskTemplate.ContainerSpec.Secrets": {"", `[{"SecretID":"KEY","SecretName":"key","File":{"Name":"db","UID":"0","GID":"0","Mode":292}}]`,
		`[{"SecretID":"KEY","SecretName":"key","File":{"Name":"/run/secrets/db","UID":"","GID":"","Mode":256}}]`},
	"TaskTemplate.ContainerSpec.Configs": {"", `[{"ConfigID":"PAGE","ConfigName":"page","File":{"Name":"app","UID":"0","GID":"33","Mode":292}}]`},
	"TaskTemplate.ContainerSpec.Mounts": {"", `[{"Type":"volume","Source":"data","Target":"/data"}]`,
		`[{"Type":"volume","Source":"data","Target":"/data","VolumeOptions":{}},{"Type":"bind","Source":"/a","Target":"/a","Consistency":"cached","BindOptions":{}}]`},
	"TaskTemplate.LogDriver":     {"", `{"Name":"json-file","Options":{"max-size":"10m","max-file":"2"}}`, `{"Name":"local"}`},
	"TaskTemplate.Networks":      {"", `[{"Target":"FRONT"}]`},
	"TaskTemplate.Placement":     {`{}`, `{"Platforms":[{"Architecture":"amd64","OS":"linux"}]}`},
	"TaskTemplate.RestartPolicy": {"", `{"Condition":"any","MaxAttempts":0}`, `{"Condition":"any","Delay":5000000000,"MaxAttempts":0,"Window":0}`, `{"Condition":"none","MaxAttempts":0}`},
	"UpdateConfig": {"", `{"Parallelism":1,"FailureAction":"pause","Monitor":5000000000,"MaxFailureRatio":0,"Order":"stop-first"}`,
		`{"Parallelism":2,"FailureAction":"rollback","MaxFailureRatio":0,"Order":"stop-first"}`},
	"RollbackConfig": {"", `{"Parallelism":1,"FailureAction":"rollback","MaxFailureRatio":0,"Order":"stop-first"}`},
	"EndpointSpec": {"", `{"Mode":"vip"}`, `{"Mode":"vip","Ports":[{"Name":"metrics","Protocol":"tcp","TargetPort":9100,"PublishedPort":9100,"PublishMode":"host"},` +
		`{"Name":"http","Protocol":"tcp","TargetPort":80,"PublishMode":"ingress"}]}`},
}

// ctlChanges are changes by the control API, by the setting in which they show.
var ctlChanges = map[string]func(*controlv1.UpdateServiceRequest){
	"Labels":                         func(q *controlv1.UpdateServiceRequest) { q.Spec.Labels = map[string]string{"a": "b"} },
	"UpdateConfig":                   func(q *controlv1.UpdateServiceRequest) { q.Spec.Update.Parallelism = 7 },
	"TaskTemplate.ContainerSpec.Env": func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Env = []string{"A=b"} },
	"TaskTemplate.ContainerSpec.Init": func(q *controlv1.UpdateServiceRequest) {
		q.Template.Container.Init = !q.GetTemplate().GetContainer().GetInit()
	},
	"TaskTemplate.LogDriver":     func(q *controlv1.UpdateServiceRequest) { q.Template.LogDriver = &modelv1.LogDriver{Name: "journald"} },
	"TaskTemplate.RestartPolicy": func(q *controlv1.UpdateServiceRequest) { q.Spec.Restart.Delay = 1 },
	"TaskTemplate.ContainerSpec.CapabilityAdd": func(q *controlv1.UpdateServiceRequest) {
		q.Template.Container.CapAdd = append(q.Template.Container.CapAdd, "KILL")
	},
}

// TestAClientOfDockersAPIGetsBackWhatItSent acts as Terraform and Ansible do, which change a service if its spec differs from theirs.
func TestAClientOfDockersAPIGetsBackWhatItSent(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{DefaultNetwork: modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED}})[0]
		api, rng := newDockerClient(t, m), rand.New(rand.NewPCG(1, 1))
		ids := strings.NewReplacer(
			"KEY", api.create("/secrets", `{"Name":"key","Data":"b25l"}`), "PAGE", api.create("/configs", `{"Name":"page","Data":"b25l"}`),
			"FRONT", api.create("/networks", `{"Name":"front"}`))
		for range 60 {
			sent := randomSpec(t, rng, ids)
			api.create("/services", jsonText(sent))
			compareSpecs(t, "after the creation", api.service().Spec, sent, "")

			sent = randomSpec(t, rng, ids)
			api.update(sent)
			before := api.service()
			compareSpecs(t, "after an update", before.Spec, sent, "")

			setting := slices.Sorted(maps.Keys(ctlChanges))[rng.IntN(len(ctlChanges))]
			if err := m.edit("web", ctlChanges[setting]); err != nil {
				t.Fatal(err)
			}
			after := api.service().Spec
			if settingText(after, setting) == settingText(before.Spec, setting) {
				t.Errorf("%s is still %s after ctl has changed it", setting, settingText(after, setting))
			}
			compareSpecs(t, "after ctl has changed "+setting, after, sent, setting)
			api.send(http.MethodDelete, "/services/web", "", nil)
		}
	})
}

// TestAnUpdateWithoutAChangeSetsThePreviousSpec acts as programs do that look for newer images.
func TestAnUpdateWithoutAChangeSetsThePreviousSpec(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		api := newDockerClient(t, m)
		const image = "TaskTemplate.ContainerSpec.Image"
		spec := func(image string) json.RawMessage {
			return json.RawMessage(`{"Name":"web","Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{"ContainerSpec":{"Image":"` + image + `"}}}`)
		}
		api.create("/services", jsonText(spec("busybox")))
		for i, step := range []struct{ image, previous string }{{"busybox", "busybox"}, {"busybox:2", "busybox:latest"}, {"busybox:2", "busybox:2"}} {
			api.update(spec(step.image))
			if got := settingText(api.service().PreviousSpec, image); got != jsonText(step.previous) {
				t.Errorf("update %d: the previous image is %s, want %s", i+1, got, step.previous)
			}
		}
		before := api.service().Version
		if api.update(spec("busybox:2")); api.service().Version != before {
			t.Error("a second update without a change has written the service")
		}
		api.send(http.MethodPost, fmt.Sprintf("/services/web/update?rollback=previous&version=%d", before.Index), "{}", nil)
		if got := settingText(api.service().Spec, image); got != `"busybox:latest"` {
			t.Errorf("the image after a rollback is %s, want the last different one", got)
		}
	})
}

// TestAJobHasAPreviousSpecAfterEachUpdate acts as shepherd does, which ends at a service without one.
func TestAJobHasAPreviousSpecAfterEachUpdate(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		api := newDockerClient(t, c.managers(1, nil)[0])
		spec := func(image, argument string) json.RawMessage {
			return json.RawMessage(`{"Name":"web","Mode":{"ReplicatedJob":{}},"TaskTemplate":{"ContainerSpec":{"Image":"` + image + `","Args":["` + argument + `"]}}}`)
		}
		api.create("/services", jsonText(spec("busybox:1", "a")))
		for i, step := range []struct{ image, argument, previous string }{
			{"busybox:2", "a", "busybox:1"}, {"busybox:2", "a", "busybox:2"}, {"busybox", "a", "busybox:2"}, {"busybox", "b", "busybox"},
		} {
			api.update(spec(step.image, step.argument))
			if got := settingText(api.service().PreviousSpec, "TaskTemplate.ContainerSpec.Image"); got != jsonText(step.previous) {
				t.Errorf("update %d: the previous image is %s, want %s", i+1, got, step.previous)
			}
		}
	})
}

func TestTheSpellingOfAServiceHasNoSecrets(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		newDockerClient(t, m).create("/services", `{"Name":"web","Labels":{"a":"planted"},"Mode":{"Replicated":{"Replicas":0}},"TaskTemplate":{
			"LogDriver":{"Name":"json-file","Options":{"tag":"planted"}},
			"ContainerSpec":{"Image":"busybox","Args":["planted"],"Env":["A=planted"],"Healthcheck":{"Test":["CMD","planted"]},"Mounts":[{"Type":"volume","Source":"share","Target":"/v",
				"VolumeOptions":{"DriverConfig":{"Name":"local","Options":{"type":"cifs","device":"//a/b","o":"password=planted"}}}}]}}}`)
		resp, err := m.control().GetService(t.Context(), &controlv1.GetServiceRequest{Ref: "web"})
		if got := string(resp.GetService().GetService().GetDockerSpelling()); err != nil || !strings.Contains(got, "busybox") || strings.Contains(got, "planted") {
			t.Errorf("spelling %s (%v), want one with the image and without the planted word", got, err)
		}
	})
}

// randomSpec returns the spec of the service web, with one of the spellings for each setting.
func randomSpec(t *testing.T, rng *rand.Rand, ids *strings.Replacer) map[string]any {
	t.Helper()
	spec := map[string]any{"Name": "web", "Mode": json.RawMessage(`{"Replicated":{"Replicas":0}}`)}
	for _, setting := range slices.Sorted(maps.Keys(spellings)) {
		text := spellings[setting][rng.IntN(len(spellings[setting]))]
		if text == "" {
			continue
		}
		var value any
		if err := json.Unmarshal([]byte(ids.Replace(text)), &value); err != nil {
			t.Fatal(err)
		}
		object, path := spec, strings.Split(setting, ".")
		for _, key := range path[:len(path)-1] {
			if object[key] == nil {
				object[key] = map[string]any{}
			}
			object = object[key].(map[string]any)
		}
		object[path[len(path)-1]] = value
	}
	return spec
}

func compareSpecs(t *testing.T, when string, got, sent map[string]any, except string) {
	t.Helper()
	for setting := range spellings {
		if a, b := settingText(got, setting), settingText(sent, setting); a != b && setting != except {
			t.Errorf("%s: %s is %s, the client sent %s", when, setting, a, b)
		}
	}
}

// settingText returns a setting as JSON, "null" if it is missing.
func settingText(spec map[string]any, setting string) string {
	var value any = spec
	for key := range strings.SplitSeq(setting, ".") {
		object, _ := value.(map[string]any)
		value = object[key]
	}
	return jsonText(value)
}

func jsonText(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

// A dockerClient sends requests of Docker's API to a manager. Each request must succeed.
type dockerClient struct {
	*testing.T
	api http.Handler
}

func newDockerClient(t *testing.T, m *host) dockerClient {
	return dockerClient{t, dockerapi.New(dockerapi.Config{Control: m.control(), Log: slog.New(slog.DiscardHandler)}).Handler()}
}

func (c dockerClient) send(method, path, body string, into any) {
	c.Helper()
	w := httptest.NewRecorder()
	c.api.ServeHTTP(w, httptest.NewRequestWithContext(c.Context(), method, path, strings.NewReader(body)))
	if w.Code >= http.StatusMultipleChoices {
		c.Fatalf("%s %s %s: %d %s", method, path, body, w.Code, w.Body)
	}
	if into != nil {
		if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
			c.Fatal(err)
		}
	}
}

// create returns the id of a new object.
func (c dockerClient) create(kind, body string) string {
	c.Helper()
	var created struct{ ID string }
	c.send(http.MethodPost, kind+"/create", body, &created)
	return created.ID
}

// service returns the service web, after the leader has completed its changes.
func (c dockerClient) service() (web struct {
	Version            struct{ Index uint64 }
	Spec, PreviousSpec map[string]any
}) {
	c.Helper()
	time.Sleep(time.Second)
	c.send(http.MethodGet, "/services/web", "", &web)
	return web
}

func (c dockerClient) update(spec any) {
	c.Helper()
	c.send(http.MethodPost, fmt.Sprintf("/services/web/update?version=%d", c.service().Version.Index), jsonText(spec), nil)
}
