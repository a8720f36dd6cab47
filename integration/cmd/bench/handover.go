package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

// The figures of each planned work.
const (
	failedRequests = ": failed requests"
	longestGap     = ": longest gap"
)

// A plannedWork is something that an operator does while the service "web" answers requests.
type plannedWork struct {
	name string
	// order is the update order of two replicas with a health check behind a port of all nodes. Without one, the service has
	// one replica behind a port of its host, which Docker can do on any kernel.
	order string
	// hasGap means that the only container stops before the next one starts, so that requests fail.
	hasGap bool
	work   func(*rival, context.Context, *steadyClient) error
}

var plannedWorks = []plannedWork{
	{name: "update to a missing image", work: (*rival).updateToMissingImage},
	{name: "update to an impossible constraint", work: (*rival).updateToImpossibleConstraint},
	{name: "update with a slow pull", hasGap: true, work: (*rival).updateWithSlowPull},
	{name: "drain, stop-first", order: "stop-first", work: (*rival).drainServingHost},
	{name: "drain, start-first", order: "start-first", work: (*rival).drainServingHost},
	{name: "drain and reboot of each manager", order: "stop-first", work: (*rival).rebootEachHost},
}

// handoverRows returns the rows of the scenario. failed is the target of the works without a gap.
func handoverRows(failed target) map[string]target {
	rows := map[string]target{}
	for _, w := range plannedWorks {
		rows[w.name+failedRequests], rows[w.name+longestGap] = failed, none
		if w.hasGap {
			rows[w.name+failedRequests] = none
		}
	}
	return rows
}

// handover measures what a client notices of each planned work, on three managers of an engine.
func handover(e *engine) func(context.Context, *environment) error {
	return func(ctx context.Context, env *environment) error {
		r, err := newRival(ctx, env, e)
		if err != nil {
			return err
		}
		if err = r.measureHandovers(ctx, env); err != nil {
			err = errors.Join(err, errors.New(r.Logs(2<<10)))
		}
		return errors.Join(err, r.Close())
	}
}

func (r *rival) measureHandovers(ctx context.Context, env *environment) error {
	if err := r.Lab.PushImages(ctx, slowImage); err != nil {
		return err
	}
	if err := r.start(ctx); err != nil {
		return err
	}
	if err := r.form(ctx); err != nil {
		return err
	}
	_, noBalancer := os.Stat(r.Members[0].MachinePath("/proc/1/net/ip_vs")) // Docker has loaded the module, if there is one
	for i, w := range plannedWorks {
		if w.order != "" && r.engine == docker && noBalancer != nil {
			env.book.recordAbsent(env.scenario, w.name+failedRequests, noIPVS)
			env.book.recordAbsent(env.scenario, w.name+longestGap, noIPVS)
			continue
		}
		seen, err := r.measureWork(ctx, w, firstPort+i)
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		progress("  %s: %d failed requests, longest gap %v", w.name, seen.failed, seen.gap.Round(time.Millisecond))
		env.record(w.name+failedRequests, "", plain, float64(seen.failed))
		env.record(w.name+longestGap, "s", plain, seen.gap.Seconds())
	}
	return nil
}

// measureWork creates the service with a published port, does the work, and removes the service.
func (r *rival) measureWork(ctx context.Context, w plannedWork, port int) (outage, error) {
	entries := r.Members
	if w.order == "" {
		entries = []*fleets.Member{r.servingHost()}
	}
	if err := r.createWeb(ctx, w.order, port); err != nil {
		return outage{}, err
	}
	client := &steadyClient{}
	for _, m := range entries {
		address := fmt.Sprintf("%s:%d", m.Address(), port)
		if err := awaitPage(ctx, address); err != nil {
			return outage{}, err
		}
		client.addresses = append(client.addresses, address)
	}
	seen, err := client.during(ctx, func() error {
		err := w.work(r, ctx, client)
		wait.Sleep(ctx, r.pace.settle) // an effect can follow the state that the work has waited for
		return errors.Join(err, ctx.Err())
	})
	if err != nil {
		return seen, err
	}
	return seen, r.do(ctx, "service rm web")
}

func awaitPage(ctx context.Context, address string) error {
	return poll(ctx, electionLimit, commandPause, func(ctx context.Context) error { return getPage(ctx, address) })
}

// servingHost returns the host that has all replicas at the start of a work.
func (r *rival) servingHost() *fleets.Member { return r.Members[1] }

// webServer is the command of "web", with the seconds until it listens as its parameter. It ends at once on SIGTERM.
const webServer = `sh -c 'trap exit TERM; echo ok >/tmp/index.html; sleep %d; httpd -p 0.0.0.0:80 -h /tmp; : >/tmp/up; sleep 1000000 & wait'`

// createWeb creates the service on the serving host. order is as in plannedWork.
func (r *rival) createWeb(ctx context.Context, order string, port int) error {
	const create = "service create -d --name web "
	if order == "" {
		return r.do(ctx, fmt.Sprintf(create+"--constraint node.hostname==%s --publish mode=host,published=%d,target=80 %s "+webServer, r.servingHost().Name(), port, r.image, 0))
	}
	others := r.Others(r.servingHost())
	if err := r.setAvailability(ctx, "pause", others...); err != nil {
		return err
	}
	if err := r.do(ctx, fmt.Sprintf(create+"--replicas 2 --update-order %s --publish %d:80 --health-cmd 'cat /tmp/up' --health-interval 1s --health-retries 30 %s "+webServer, order, port, r.image, 2)); err != nil {
		return err
	}
	if err := r.awaitRunning(ctx, "web", 2); err != nil {
		return err
	}
	return r.setAvailability(ctx, "active", others...)
}

// setAvailability repeats the command, because the swarm has no leader for a moment after a reboot.
func (r *rival) setAvailability(ctx context.Context, availability string, hosts ...*fleets.Member) error {
	for _, m := range hosts {
		if err := poll(ctx, electionLimit, commandPause, func(ctx context.Context) error {
			return r.do(ctx, "node update --availability "+availability+" "+m.Name())
		}); err != nil {
			return err
		}
	}
	return nil
}

// taskPause is the pause between two lists of the tasks during a work. It leaves the CPUs to the swarm and the client.
const taskPause = 500 * time.Millisecond

// awaitTasks waits until ok holds for the list of the tasks of "web". Each line has the node, the image and the state.
func (r *rival) awaitTasks(ctx context.Context, want string, ok func(list string) bool) error {
	return poll(ctx, electionLimit, taskPause, func(ctx context.Context) error {
		list, err := r.run(ctx, r.Members[0], "service ps --format '{{.Node}} {{.Image}} {{.CurrentState}}' web")
		return errors.Join(err, check(ok(list), "tasks of web: want %s, got %q", want, list))
	})
}

// updateWeb starts an update, and waits until the list of the tasks matches a regular expression.
func (r *rival) updateWeb(ctx context.Context, flags, pattern string) error {
	if err := r.do(ctx, "service update -d "+flags+" web"); err != nil {
		return err
	}
	return r.awaitTasks(ctx, pattern, regexp.MustCompile(pattern).MatchString)
}

func (r *rival) updateToMissingImage(ctx context.Context, _ *steadyClient) error {
	return r.updateWeb(ctx, "--image "+r.image+":missing", "Rejected")
}

func (r *rival) updateToImpossibleConstraint(ctx context.Context, _ *steadyClient) error {
	return r.updateWeb(ctx, "--constraint-add node.labels.zone==nowhere", "Pending")
}

// slowImage has the programs of alpine, and a layer that is large enough for the registry to hold it.
const slowImage = "redis"

func (r *rival) updateWithSlowPull(ctx context.Context, _ *steadyClient) error {
	release, began := r.Lab.HoldLayers(), time.Now()
	defer release()
	defer time.AfterFunc(r.pace.pull, release).Stop()
	if err := r.updateWeb(ctx, "--image "+strings.TrimSuffix(r.image, "alpine")+slowImage, slowImage+`\S* Running`); err != nil {
		return err
	}
	return check(time.Since(began) >= r.pace.pull, "the registry has not delayed the image %s", slowImage)
}

// drain returns when both replicas run on other hosts. Docker's command does not wait for that.
func (r *rival) drain(ctx context.Context, m *fleets.Member) error {
	if err := r.setAvailability(ctx, "drain", m); err != nil {
		return err
	}
	stays := regexp.MustCompile(`(?m)^` + m.Name() + ` \S+ Running`)
	return r.awaitTasks(ctx, "two on other hosts than "+m.Name(), func(list string) bool {
		return strings.Count(list, " Running") == 2 && !stays.MatchString(list)
	})
}

func (r *rival) drainServingHost(ctx context.Context, _ *steadyClient) error {
	if err := r.drain(ctx, r.servingHost()); err != nil {
		return err
	}
	return r.setAvailability(ctx, "active", r.servingHost())
}

func (r *rival) rebootEachHost(ctx context.Context, client *steadyClient) error {
	for i, address := range slices.Clone(client.addresses) {
		m := r.Members[i]
		if err := r.drain(ctx, m); err != nil {
			return err
		}
		restore := client.avoid(address)
		if err := r.reboot(ctx, m); err != nil {
			return err
		}
		if err := awaitPage(ctx, address); err != nil {
			return err
		}
		restore()
		if err := r.setAvailability(ctx, "active", m); err != nil {
			return err
		}
	}
	return nil
}

// reboot returns when all nodes are ready and all managers reachable again.
func (r *rival) reboot(ctx context.Context, m *fleets.Member) error {
	if err := errors.Join(r.shutDown(ctx, m), m.PowerOff()); err != nil {
		return err
	}
	if err := r.startDaemon(ctx, m); err != nil {
		return err
	}
	if err := r.awaitLines(ctx, "node ls --format '{{.Status}}'", "Ready", len(r.Members)); err != nil {
		return err
	}
	return r.awaitLines(ctx, "node ls --format '{{.ManagerStatus}}'", "Reachable", len(r.Members)-1)
}
