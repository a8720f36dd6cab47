package virtualtime

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// refused checks that a request fails with a message.
func (c dockerClient) refused(method, path, body, want string) {
	c.Helper()
	w := httptest.NewRecorder()
	c.api.ServeHTTP(w, httptest.NewRequestWithContext(c.Context(), method, path, strings.NewReader(body)))
	if w.Code < http.StatusBadRequest || !strings.Contains(w.Body.String(), want) {
		c.Errorf("%s %s: got %d %s, want an error with %q", method, path, w.Code, w.Body, want)
	}
}

func TestAJobCanBeUpdatedAlthoughItsRunHasEndedSinceItWasRead(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		api := newDockerClient(t, m)
		const job = `{"Name":"web","Labels":{"by":%q},"TaskTemplate":{"ContainerSpec":{"Image":"busybox"}},"Mode":{"ReplicatedJob":{}}}`
		api.create("/services", fmt.Sprintf(job, "first"))
		c.until(time.Minute, "the task runs", func() bool { return len(m.tasks("web", isRunning)) == 1 })
		read := api.service().Version.Index
		task, err := id.FromBytes(m.tasks("web", isRunning)[0].GetTask().GetId())
		if err != nil {
			t.Fatal(err)
		}
		m.containers.Exit(task, exec.Exit{At: time.Now()})
		c.until(time.Minute, "the run has ended", func() bool { return api.service().Version.Index > read })

		update := fmt.Sprintf("/services/web/update?version=%d", read)
		api.send(http.MethodPost, update, fmt.Sprintf(job, "second"), nil)
		api.refused(http.MethodPost, update, fmt.Sprintf(job, "third"), "update out of sequence")
	})
}

func TestAnUpdateWithoutReplicasKeepsTheirNumber(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		api := newDockerClient(t, c.managers(1, nil)[0])
		const web = `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"busybox"}},"Mode":%s}`
		api.create("/services", fmt.Sprintf(web, `{"Replicated":{"Replicas":3}}`))
		for _, tt := range []struct{ mode, want string }{{`{"Replicated":{}}`, "3"}, {`{}`, "3"}, {`{"Replicated":{"Replicas":0}}`, "0"}, {`{"Replicated":{}}`, "0"}} {
			api.send(http.MethodPost, fmt.Sprintf("/services/web/update?version=%d", api.service().Version.Index), fmt.Sprintf(web, tt.mode), nil)
			if got := settingText(api.service().Spec, "Mode.Replicated.Replicas"); got != tt.want {
				t.Errorf("after an update with the mode %s: %s replicas, want %s", tt.mode, got, tt.want)
			}
		}
	})
}

// TestANetworkKeepsTheOptionEncrypted acts as Terraform and Ansible do, which replace a network whose options differ from theirs.
func TestANetworkKeepsTheOptionEncrypted(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		settings := &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_UNSPECIFIED}
		api := newDockerClient(t, c.managers(1, &modelv1.ClusterSpec{Networks: settings})[0])
		var network map[string]any
		api.send(http.MethodGet, "/networks/"+api.create("/networks", `{"Name":"back","Driver":"overlay","Options":{"encrypted":""}}`), "", &network)
		if got, want := settingText(network, "Options"), `{"encrypted":""}`; got != want {
			t.Errorf("got the options %s, want %s", got, want)
		}
	})
}

// TestErrorsOfANodeHaveTheWordsOfDocker checks the words that docker-py and moby's tests search for.
func TestErrorsOfANodeHaveTheWordsOfDocker(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		onNode := func() dockerClient {
			return dockerClient{t, dockerapi.New(dockerapi.Config{Control: m.control(), Local: m.local(), Log: slog.New(slog.DiscardHandler)}).Handler()}
		}
		onNode().refused(http.MethodPost, "/swarm/unlock", `{"UnlockKey":"x"}`, "swarm is not locked")
		onNode().refused(http.MethodPost, "/swarm/join", `{"RemoteAddrs":["192.0.2.1"],"JoinToken":"wrong"}`, "invalid join token")
		m.autolock(true)
		time.Sleep(10 * time.Second)
		m.kill()
		m.start()
		onNode().refused(http.MethodGet, "/nodes", "", "encrypted and needs to be unlocked")
	})
}

func TestAContainerHasTheSettingsOfItsOwnRevisionAndNode(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		api := newDockerClient(t, m)
		const web = `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"busybox","Hostname":"{{.Node.Hostname}}-%d",` +
			`"Mounts":[{"Type":"volume","Source":"share","Target":"/share","VolumeOptions":{"DriverConfig":{"Options":{"type":"cifs","device":"//192.0.2.1/a","o":"password=wax"}}}}]}}}`
		api.create("/services", fmt.Sprintf(web, 1))
		c.until(time.Minute, "the task runs", func() bool { return len(m.tasks("web", isRunning)) == 1 })
		first := ids(m.tasks("web", isRunning))[0]
		for revision := 2; revision <= 3; revision++ {
			api.send(http.MethodPost, fmt.Sprintf("/services/web/update?version=%d", api.service().Version.Index), fmt.Sprintf(web, revision), nil)
			time.Sleep(time.Minute)
		}
		var got map[string]any
		api.send(http.MethodGet, "/containers/"+first+"/json", "", &got)
		if name, want := settingText(got, "Config.Hostname"), jsonText(m.name+"-1"); name != want || !strings.Contains(jsonText(got), "password=(hidden)") {
			t.Errorf("got the host name %s, want %s and a hidden password: %s", name, want, jsonText(got))
		}
	})
}
