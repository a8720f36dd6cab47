package virtualtime

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// variableData begins each version of the secret.
const variableData = "on-no-disk-"

func TestEachTaskHasTheSecretVariableOfItsRevisionAndNothingElseHas(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed > 0 {
				testenv.Long(t)
			}
			inBubble(t, func(t *testing.T, c *cluster) {
				m, random := c.managers(1, nil)[0], rand.New(rand.NewPCG(seed, 1))
				ws := c.workers(2, m)
				versions := map[string]string{string(m.createSecret(variableData).GetId()): variableData}
				tpl := template("web:1")
				tpl.Secrets, tpl.Container.Env = []*modelv1.FileReference{{Name: "key"}}, []string{`DB=app:{{secret "key"}}`}
				m.createFrom(replicated("web", 3), tpl)
				seen := map[string]bool{}
				for step := range 24 {
					ctx, stop := c.within(10 * time.Second)
					switch w, data := ws[random.IntN(2)], fmt.Sprint(variableData, step); random.IntN(5) { // a rotation in progress refuses some steps
					case 0, 1:
						resp, _ := m.control().RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: requestID(), Ref: "key", Data: []byte(data)})
						versions[string(resp.GetId())] = data
					case 2:
						m.control().UpdateService(ctx, &controlv1.UpdateServiceRequest{RequestId: requestID(), Ref: "web", Rollback: true})
					case 3:
						w.kill()
						w.start()
					case 4:
						w.reboot()
					}
					stop()
					time.Sleep(time.Duration(random.IntN(20_000)) * time.Millisecond)
					m.checkVariables(versions, seen)
				}
				if len(seen) < 3 {
					t.Errorf("the tasks had only the values %v", seen)
				}
			})
		})
	}
}

// checkVariables compares the variable of each running task with the data of its secret, and adds it to seen.
func (h *host) checkVariables(versions map[string]string, seen map[string]bool) {
	t := h.c.t
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	answers := fmt.Sprint(h.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: "web"})) + fmt.Sprint(h.explain("web"), h.tasks("web", every), h.pastEvents())
	for _, at := range h.c.hosts {
		for _, task := range at.containers.Running() {
			resp, _ := h.control().ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Ids: []string{task.String()}}, Templates: true})
			got, runs := at.containers.Files(task)["$DB"]
			if len(resp.GetTasks()) == 0 || !runs {
				continue
			}
			answers, seen[got] = answers+resp.String(), true
			if want := "app:" + versions[string(resp.GetTasks()[0].GetTemplate().GetSecrets()[0].GetFile())]; got != want {
				t.Errorf("task %s has %q, want %q", task, got, want)
			}
		}
		filepath.WalkDir(at.disk, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() && at != h {
				if data, _ := os.ReadFile(path); bytes.Contains(data, []byte(variableData)) {
					t.Errorf("%s has the secret", path)
				}
			}
			return nil
		})
	}
	if strings.Contains(answers, variableData) || !strings.Contains(answers, "app:{{secret") {
		t.Errorf("want the placeholder and no secret in %s", answers)
	}
}

// pastEvents returns all events until now as text.
func (h *host) pastEvents() (all string) {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	stream, err := h.control().WatchEvents(ctx, &controlv1.WatchEventsRequest{Since: 1, Until: time.Now().UnixNano()})
	for err == nil {
		var resp *controlv1.WatchEventsResponse
		resp, err = stream.Recv()
		all += resp.String()
	}
	if !strings.Contains(all, "web") {
		h.c.t.Fatalf("got the events %s, %v; want those of web", all, err)
	}
	return all
}
