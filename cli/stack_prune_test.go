package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
)

const afterMigration = "depends_on: {migrate: {condition: service_completed_successfully}}"

func withFlags(line, flags string) string { return line + " " + flags }

func serviceID(s *clitest.Swarm, name string) id.ID { return id.Of(s.View(name).GetService().GetId()) }

// runningOf returns the tasks of a service that run and should.
func runningOf(s *clitest.Swarm, service id.ID) (all []*store.Task) {
	for t := range s.Snapshot().TasksByService(service) {
		if t.Observed == taskstate.Running && t.Desired <= taskstate.Complete {
			all = append(all, t)
		}
	}
	return all
}

func TestPruneKeepsTheOldServiceIfTheMigrationOfTheNewOneFails(t *testing.T) {
	t.Parallel()
	for _, shared := range []string{`ports: ["8080:80"]`, `volumes: ["data:/data"]`} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			files := func(text string) string {
				return s.DeployFiles(map[string]string{"stack.yml": "volumes: {data: {}}\nservices:\n" + text})
			}
			s.Ctl(files("  web: {image: app, " + shared + "}"))
			r := s.RunLine(withFlags(files("  front: {image: app, "+shared+", "+afterMigration+"}\n"+
				"  migrate: {image: app, command: [crash], deploy: {mode: replicated-job, restart_policy: {condition: none}}}"), "--prune"))
			if list := s.Ctl("service ls"); !strings.Contains(list, "s_web") {
				t.Errorf("%s: nothing serves:\n%v%s", shared, r, list)
			}
		})
	}
}

func TestPruneDoesNotRunTwoWritersOnABindMount(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const db = `: {image: postgres, volumes: ["/srv/pg:/data"], deploy: {placement: {constraints: [node.hostname==dev02]}}}`
		s.Ctl(s.Deploy("db" + db))
		old, done := serviceID(s, "s_db"), make(chan clitest.Result, 1)
		line := withFlags(s.Deploy("postgres"+db), "--prune")
		go func() { done <- s.RunLine(line) }()
		var both time.Duration
		for len(done) == 0 {
			time.Sleep(100 * time.Millisecond)
			for svc := range s.Snapshot().Services() {
				if x := id.Of(svc.GetId()); x != old && len(runningOf(s, x)) > 0 && len(runningOf(s, old)) > 0 {
					both += 100 * time.Millisecond
				}
			}
		}
		if r := <-done; both > 0 {
			t.Errorf("both have run for %v: %v", both, r)
		}
	})
}

func TestPruneKeepsAServiceWhoseVolumeIsOnlyRead(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		files := func(text string) string {
			return s.DeployFiles(map[string]string{"stack.yml": "volumes: {data: {}}\nservices:\n" + text})
		}
		s.Ctl(files(`  web: {image: app, volumes: ["data:/d:ro"]}`))
		r := s.RunLine(withFlags(files(`  front: {image: app, command: [missing], volumes: ["data:/d:ro"]}`), "--prune"))
		if !strings.Contains(s.Ctl("service ls"), "s_web") {
			t.Errorf("got %v", r)
		}
	})
}
