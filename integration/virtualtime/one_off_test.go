package virtualtime

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAOneOffCommandRunsAtMostOnceAndItsJobDisappears(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed > 0 {
				testenv.Long(t)
			}
			inBubble(t, func(_ *testing.T, c *cluster) { oneOffHistory(c, seed) })
		})
	}
}

// oneOffHistory sends each request before and after a fault. The user of a job identifies its request.
func oneOffHistory(c *cluster, seed uint64) {
	ms, random := c.managers(3, nil), rand.New(rand.NewPCG(seed, 6))
	ws := c.workers(2, ms[0])
	ms[0].createFrom(replicated("web", 0), template("web:1"))
	var tasks sync.Map // by user
	for _, w := range c.hosts {
		w.containers.SetScript(func(s exec.Spec) exectest.Script {
			if first, _ := tasks.LoadOrStore(s.Template.GetContainer().GetUser(), s.Task); first != s.Task && s.Template != nil {
				c.t.Errorf("%s is a second task for its request", s.Name())
			}
			return exectest.Script{PrepareDelay: time.Second, StartDelay: time.Second, Ends: true, RunFor: 40 * time.Second, Exit: exec.Exit{Code: 7}}
		})
	}
	started := 0
	for step := range 10 {
		req := &controlv1.RunServiceRequest{RequestId: requestID(), Ref: "web", User: fmt.Sprint(step)}
		send := func() {
			ctx, stop := c.within(5 * time.Second)
			defer stop()
			oneOf(random, ms...).control().RunService(ctx, req) // fails during an election
		}
		send()
		time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
		switch w := oneOf(random, ws...); random.IntN(5) {
		case 0:
			w.reboot()
		case 1:
			w.kill()
			time.Sleep(oneOf(random, 0, 3*lease, 3*lease))
			w.start()
		case 2:
			ms[0].update(w, 0, modelv1.Availability_AVAILABILITY_DRAIN)
			time.Sleep(lease)
			ms[0].update(w, 0, modelv1.Availability_AVAILABILITY_ACTIVE)
		default:
			for _, m := range ms {
				m.kill()
				m.start()
			}
		}
		time.Sleep(5 * time.Second)
		send()
		started = 0
		for _, task := range tasks.Range {
			n := ws[0].containers.Starts(task.(id.ID)) + ws[1].containers.Starts(task.(id.ID))
			if started += n; n > 1 {
				c.t.Fatalf("step %d: task %s has started %d times", step, task, n)
			}
		}
	}
	if started < 3 {
		c.t.Errorf("only %d commands have started", started)
	}
	if seed == 0 { // an hour takes too long for a quick test
		ctx, stop := c.within(20 * time.Second)
		defer stop()
		ms[0].control().RemoveService(ctx, &controlv1.RemoveServiceRequest{RequestId: requestID(), Ref: "web"})
	} else {
		time.Sleep(time.Hour)
	}
	c.until(5*time.Minute, "the removal of all jobs", func() bool {
		ctx, stop := c.within(5 * time.Second)
		defer stop()
		resp, err := ms[0].control().ListServices(ctx, &controlv1.ListServicesRequest{Filter: &controlv1.Filter{Modes: []string{"replicated-job"}}})
		return err == nil && len(resp.GetServices()) == 0
	})
}

func TestDockersAPIShowsAOneOffJobAndCanOnlyRemoveIt(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		api := newDockerClient(t, m)
		api.create("/services", `{"Name":"web","Labels":{"traefik.enable":"true"},"TaskTemplate":{"ContainerSpec":{"Image":"busybox"}}}`)
		resp, err := m.control().RunService(t.Context(), &controlv1.RunServiceRequest{RequestId: requestID(), Ref: "web"})
		if err != nil {
			t.Fatal(err)
		}
		c.until(time.Minute, "the job runs", func() bool { return len(m.tasks(resp.GetName(), isRunning)) == 1 })
		var job struct {
			Version struct{ Index uint64 }
			Spec    map[string]any
		}
		path := "/services/" + resp.GetName()
		if api.send(http.MethodGet, path, "", &job); settingText(job.Spec, "Mode.ReplicatedJob.TotalCompletions") != "1" {
			t.Errorf("got %v, want a job with one task", job.Spec)
		}
		for _, list := range []string{`/services?filters={"label":["traefik.enable"]}`, `/tasks?filters={"service":["web"]}`} {
			var found []any
			if api.send(http.MethodGet, list, "", &found); len(found) != 1 {
				t.Errorf("%s: got %v, want only the source", list, found)
			}
		}
		for _, query := range []string{"", "&rollback=previous"} {
			api.refused(http.MethodPost, fmt.Sprint(path, "/update?version=", job.Version.Index, query), jsonText(job.Spec), "can only be removed")
		}
		api.send(http.MethodDelete, path, "", nil)
	})
}
